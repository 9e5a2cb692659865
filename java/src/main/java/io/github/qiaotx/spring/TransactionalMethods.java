package io.github.qiaotx.spring;

import java.lang.reflect.UndeclaredThrowableException;
import java.util.Optional;
import java.util.concurrent.atomic.AtomicBoolean;
import org.aopalliance.intercept.MethodInterceptor;
import org.aopalliance.intercept.MethodInvocation;
import org.apache.seata.core.exception.TransactionException;
import org.apache.seata.spring.annotation.GlobalTransactional;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import org.springframework.aop.Pointcut;
import org.springframework.aop.framework.Advised;
import org.springframework.aop.support.AopUtils;
import org.springframework.aop.support.ComposablePointcut;
import org.springframework.aop.support.DefaultPointcutAdvisor;
import org.springframework.aop.support.annotation.AnnotationMatchingPointcut;
import org.springframework.beans.factory.config.BeanPostProcessor;
import org.springframework.context.expression.MethodBasedEvaluationContext;
import org.springframework.core.DefaultParameterNameDiscoverer;
import org.springframework.core.ParameterNameDiscoverer;
import org.springframework.expression.Expression;
import org.springframework.expression.ParseException;
import org.springframework.expression.spel.standard.SpelExpressionParser;

/**
 * Surrounds Seata's advice of {@code @GlobalTransactional}. It finds the business key before the begin, and unwraps a
 * refusal after the commit. It joins Seata's proxies, and makes none.
 */
final class TransactionalMethods implements BeanPostProcessor, MethodInterceptor {
    private static final Logger LOG = LoggerFactory.getLogger(TransactionalMethods.class);
    private static final int MAX_KEY = 256;
    private static final ThreadLocal<String> KEY = new ThreadLocal<>();
    private static final ParameterNameDiscoverer NAMES = new DefaultParameterNameDiscoverer();
    private static final Pointcut ANNOTATED = new ComposablePointcut(
                    new AnnotationMatchingPointcut(GlobalTransactional.class, true))
            .union(new AnnotationMatchingPointcut(null, GlobalTransactional.class, true));

    private final Expression expression;
    private final AtomicBoolean warned = new AtomicBoolean();

    TransactionalMethods(String businessKey) {
        try {
            expression = new SpelExpressionParser().parseExpression(businessKey.isBlank() ? "null" : businessKey);
        } catch (ParseException e) {
            throw new IllegalArgumentException("qiao.business-key must be an expression such as #orderId", e);
        }
    }

    /** Returns the business key for a transaction that the current thread begins. */
    static Optional<String> businessKey() {
        return Optional.ofNullable(KEY.get()).map(key -> key.substring(0, Math.min(key.length(), MAX_KEY)));
    }

    @Override
    public Object postProcessAfterInitialization(Object bean, String name) {
        if (bean instanceof Advised proxy
                && !proxy.isFrozen()
                && AopUtils.canApply(ANNOTATED, AopUtils.getTargetClass(bean))) {
            proxy.addAdvisor(0, new DefaultPointcutAdvisor(ANNOTATED, this));
        }
        return bean;
    }

    @Override
    public Object invoke(MethodInvocation invocation) throws Throwable {
        String outer = KEY.get();
        KEY.set(evaluate(invocation));
        try {
            return invocation.proceed();
        } catch (TransactionException | UndeclaredThrowableException e) {
            // A proxy wraps Seata's exception, unless the method declares it.
            Throwable seatas = e instanceof TransactionException ? e : e.getCause();
            throw seatas != null && seatas.getCause() instanceof CommitRefusedException refusal ? refusal : e;
        } finally {
            KEY.set(outer);
        }
    }

    private String evaluate(MethodInvocation invocation) {
        Object target = invocation.getThis();
        var method = AopUtils.getMostSpecificMethod(invocation.getMethod(), target == null ? null : target.getClass());
        try {
            var context = new MethodBasedEvaluationContext(target, method, invocation.getArguments(), NAMES);
            return expression.getValue(context, String.class);
        } catch (RuntimeException e) { // a key only helps operators, so it fails no transaction
            if (!warned.getAndSet(true)) {
                LOG.warn("qiao.business-key fails for {}, whose transaction has no key", method, e);
            }
            return null;
        }
    }
}
