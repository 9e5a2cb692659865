package io.github.qiaotx.spring.support;

import java.lang.reflect.InvocationHandler;
import java.lang.reflect.Method;
import java.lang.reflect.Modifier;
import java.lang.reflect.Proxy;
import java.util.Arrays;
import org.aopalliance.intercept.MethodInterceptor;
import org.springframework.aop.framework.ProxyFactory;
import org.springframework.aop.support.AopUtils;
import org.springframework.util.ClassUtils;

/** Creates dynamic proxies. Unlike a compiled class, a dynamic proxy works with every version of an interface. */
public final class Proxies {
    private static final ClassValue<Class<?>[]> INTERFACES = new ClassValue<Class<?>[]>() {
        @Override
        protected Class<?>[] computeValue(Class<?> type) {
            return ClassUtils.getAllInterfacesForClassAsSet(type, type.getClassLoader()).stream()
                    .filter(candidate -> Modifier.isPublic(candidate.getModifiers()))
                    .toArray(Class<?>[]::new);
        }
    };

    private Proxies() {}

    /**
     * Returns a proxy that equals only itself. All methods except {@code equals} and {@code hashCode} go to the
     * handler.
     */
    public static <T> T create(Class<T> type, InvocationHandler handler) {
        return type.cast(Proxy.newProxyInstance(type.getClassLoader(), new Class<?>[] {type}, withIdentity(handler)));
    }

    /** Like {@link #create}, but the proxy also has the other public interfaces of a target, such as a driver's. */
    public static <T> T intercept(T target, Class<T> type, InvocationHandler handler) {
        Class<?> original = target.getClass();
        return type.cast(
                Proxy.newProxyInstance(original.getClassLoader(), INTERFACES.get(original), withIdentity(handler)));
    }

    /** Returns a proxy that passes a target's calls through an advice. It extends the target's class if possible. */
    public static Object advise(Object target, MethodInterceptor advice, Class<?>... markers) {
        ProxyFactory factory = new ProxyFactory(target);
        Arrays.stream(markers).forEach(factory::addInterface);
        factory.addAdvice(advice);
        factory.setProxyTargetClass(!Modifier.isFinal(target.getClass().getModifiers()));
        return factory.getProxy(Proxies.class.getClassLoader());
    }

    private static InvocationHandler withIdentity(InvocationHandler handler) {
        return (proxy, method, arguments) -> {
            if (AopUtils.isEqualsMethod(method)) {
                return proxy == arguments[0];
            }
            if (AopUtils.isHashCodeMethod(method)) {
                return System.identityHashCode(proxy);
            }
            return handler.invoke(proxy, method, arguments);
        };
    }

    /** Calls a method, and throws the method's own exception instead of a wrapper. */
    public static Object call(Object target, Method method, Object... arguments) throws Throwable {
        return AopUtils.invokeJoinpointUsingReflection(target, method, arguments);
    }
}
