package io.github.qiaotx.spring.support;

import java.lang.reflect.InvocationHandler;
import java.lang.reflect.Method;
import java.lang.reflect.Proxy;
import org.springframework.aop.support.AopUtils;

/** Creates dynamic proxies. Unlike a compiled class, a dynamic proxy works with every version of an interface. */
public final class Proxies {
    private Proxies() {}

    /**
     * Returns a proxy that equals only itself. All methods except {@code equals} and {@code hashCode} go to the
     * handler.
     */
    public static <T> T create(Class<T> type, InvocationHandler handler) {
        InvocationHandler withIdentity = (proxy, method, arguments) -> {
            if (AopUtils.isEqualsMethod(method)) {
                return proxy == arguments[0];
            }
            if (AopUtils.isHashCodeMethod(method)) {
                return System.identityHashCode(proxy);
            }
            return handler.invoke(proxy, method, arguments);
        };
        return type.cast(Proxy.newProxyInstance(type.getClassLoader(), new Class<?>[] {type}, withIdentity));
    }

    /** Calls a method, and throws the method's own exception instead of a wrapper. */
    public static Object call(Object target, Method method, Object... arguments) throws Throwable {
        return AopUtils.invokeJoinpointUsingReflection(target, method, arguments);
    }
}
