package io.github.qiaotx.spring.http;

import io.github.qiaotx.spring.caller.Caller;
import java.lang.reflect.Field;
import java.time.Duration;
import org.springframework.http.HttpRequest;
import org.springframework.util.ReflectionUtils;

/**
 * Finds the read time-out of a request of {@code RestTemplate} or {@code RestClient}. Spring has no getter for it. Only
 * the two request factories of the JDK are read: other HTTP libraries keep time-outs in many places.
 */
final class ReadTimeouts {
    private ReadTimeouts() {}

    /** Returns the time-out in milliseconds, {@link Caller#NEVER} or {@link Caller#UNKNOWN}. */
    static long of(HttpRequest request) {
        try {
            Object factory = read(request, "requestFactory");
            switch (factory.getClass().getName()) { // a subclass may set the time-out elsewhere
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

    /** Converts the time-out of an HTTP client, for which 0 means none. */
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
