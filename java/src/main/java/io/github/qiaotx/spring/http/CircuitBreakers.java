package io.github.qiaotx.spring.http;

import io.github.qiaotx.spring.call.LostContext;
import io.github.qiaotx.spring.call.ThreadContext;
import io.github.qiaotx.spring.call.ThreadXid;
import io.github.qiaotx.spring.support.Binding;
import io.github.qiaotx.spring.support.Proxies;
import io.github.qiaotx.spring.support.Throttle;
import java.lang.reflect.Modifier;
import java.util.Optional;
import java.util.function.Supplier;
import org.aopalliance.intercept.MethodInvocation;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import org.springframework.beans.factory.config.BeanPostProcessor;
import org.springframework.util.ClassUtils;

/**
 * Keeps the calls behind Spring Cloud's circuit breakers in their transaction. Resilience4j runs them on its own
 * threads, also for Feign. The caller waits for such a call, so it cannot race the commit.
 */
final class CircuitBreakers implements BeanPostProcessor {
    /** The name of the class that every factory of circuit breakers extends. */
    static final String FACTORY = "org.springframework.cloud.client.circuitbreaker.CircuitBreakerFactory";

    private static final Logger LOG = LoggerFactory.getLogger(CircuitBreakers.class);
    private static final Throttle WARNINGS = new Throttle();

    private final Class<?> factory =
            ClassUtils.resolveClassName(FACTORY, getClass().getClassLoader());

    /** Whether the XID is carried to the breaker's thread. Otherwise its loss is only reported. */
    private final boolean carries;

    CircuitBreakers(boolean carries) {
        this.carries = carries;
    }

    @Override
    public Object postProcessAfterInitialization(Object bean, String name) {
        return factory.isInstance(bean) && canExtend(bean.getClass()) ? Proxies.advise(bean, this::onFactory) : bean;
    }

    private Object onFactory(MethodInvocation call) throws Throwable {
        Object result = call.proceed();
        Class<?> type = call.getMethod().getReturnType();
        if (result == null
                || !call.getMethod().getName().equals("create")
                || !(type.isInterface() || canExtend(result.getClass()))) {
            return result;
        }
        String breaker = String.valueOf(call.getArguments()[0]);
        return Proxies.advise(result, run -> onBreaker(breaker, run));
    }

    private static boolean canExtend(Class<?> type) {
        boolean isFinal = Modifier.isFinal(type.getModifiers());
        if (isFinal && WARNINGS.allows(type.getName())) {
            LOG.warn(
                    "Calls leave their transaction if {} runs them on other threads, because that class is final",
                    type.getName());
        }
        return !isFinal;
    }

    private Object onBreaker(String breaker, MethodInvocation call) throws Throwable {
        Object[] arguments = call.getArguments();
        Optional<ThreadContext> context = ThreadContext.capture().filter(ThreadContext::propagates);
        if (context.isPresent() && call.getMethod().getName().equals("run") && arguments[0] instanceof Supplier) {
            Supplier<?> work = (Supplier<?>) arguments[0];
            arguments[0] = (Supplier<?>) () -> run(breaker, context.get(), work);
        }
        return call.proceed();
    }

    private Object run(String breaker, ThreadContext context, Supplier<?> work) {
        if (carries) {
            try (Binding unused = context.bind()) {
                return work.get();
            }
        }
        if (!context.xid().equals(ThreadXid.get())) {
            LostContext.report(
                    context.xid(),
                    "the circuit breaker " + breaker + " runs its call on a thread without the XID, so the call's"
                            + " writes survive a rollback; set qiao.safe-defaults=true");
        }
        return work.get();
    }
}
