package io.github.qiaotx.spring.http;

import io.github.qiaotx.spring.caller.Caller;
import java.lang.reflect.Field;
import java.time.Duration;
import org.springframework.http.HttpRequest;
import org.springframework.util.ReflectionUtils;

/**
 * Finds the read timeout of a request of {@code RestTemplate} or {@code RestClient}. It uses reflection, because Spring
 * has no getter for the timeout. It supports only the two request factories that use the JDK's clients, because other
 * HTTP libraries keep their timeouts in many places.
 */
final class ReadTimeouts {
    private ReadTimeouts() {}

    /** Returns the timeout in milliseconds, {@link Caller#NEVER} or {@link Caller#UNKNOWN}. */
    static long of(HttpRequest request) {
        try {
            Object factory = read(request, "requestFactory");
            switch (factory.getClass().getName()) { // a subclass may set the timeout elsewhere
                case "org.springframework.http.client.SimpleClientHttpRequestFactory":
                    int millis = (int) read(factory, "readTimeout");
                    return orNever(millis >= 0 ? millis : Integer.getInteger("sun.net.client.defaultReadTimeout", 0));
                case "org.springframework.http.client.JdkClientHttpRequestFactory":
                    Duration timeout = (Duration) read(factory, "readTimeout");
                    return orNever(timeout == null ? 0 : timeout.toMillis());
                default:
                    return Caller.UNKNOWN;
            }
        } catch (ReflectiveOperationException | RuntimeException anotherSpring) {
            return Caller.UNKNOWN;
        }
    }

    /** Converts an HTTP client's timeout, in which 0 means no timeout, to a timeout for {@link Caller}. */
    static long orNever(long millis) {
        return millis > 0 ? Math.min(millis, Caller.NEVER) : Caller.NEVER;
    }

    private static Object read(Object owner, String name) throws ReflectiveOperationException {
        Field field = ReflectionUtils.findField(owner.getClass(), name);
        if (field == null) {
            throw new NoSuchFieldException(name);
        }
        ReflectionUtils.makeAccessible(field);
        return field.get(owner);
    }
}
