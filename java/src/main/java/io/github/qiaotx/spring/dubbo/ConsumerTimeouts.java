package io.github.qiaotx.spring.dubbo;

import io.github.qiaotx.spring.caller.Caller;
import java.lang.reflect.Field;
import java.util.Arrays;
import java.util.regex.Pattern;
import org.apache.dubbo.common.constants.CommonConstants;
import org.apache.dubbo.remoting.exchange.Request;
import org.apache.dubbo.rpc.Invocation;
import org.springframework.util.ReflectionUtils;

/** Finds out when the consumer of a call gives up. */
final class ConsumerTimeouts {
    private static final Pattern POSITIVE = Pattern.compile("[1-9][0-9]{0,17}");

    private ConsumerTimeouts() {}

    /** Returns the time-out in milliseconds, {@link Caller#NEVER} or {@link Caller#UNKNOWN}. Dubbo 2.7 sends none. */
    static long of(Invocation invocation) {
        if (isOneWay(invocation) || isStream(invocation)) {
            return Caller.NEVER;
        }
        // Triple of Dubbo 3.3 parses the header grpc-timeout into an attribute. The others have an attachment.
        for (Object value : Arrays.asList(
                invocation.get(CommonConstants.TIMEOUT_KEY),
                invocation.getObjectAttachment(CommonConstants.TIMEOUT_KEY))) {
            if (POSITIVE.matcher(String.valueOf(value)).matches()) {
                return Long.parseLong(value.toString());
            }
        }
        return Caller.UNKNOWN;
    }

    /** A one-way call has a time-out too, but nobody waits for it or repeats it. Only the request's frame says so. */
    private static boolean isOneWay(Invocation invocation) {
        Field field = ReflectionUtils.findField(invocation.getClass(), "request", Request.class);
        if (field == null) {
            return false;
        }
        ReflectionUtils.makeAccessible(field);
        Request request = (Request) ReflectionUtils.getField(field, invocation);
        return request != null && !request.isTwoWay();
    }

    private static boolean isStream(Invocation invocation) {
        Class<?>[] parameters = invocation.getParameterTypes();
        return parameters != null
                && Arrays.stream(parameters)
                        .anyMatch(type -> type.getSimpleName().equals("StreamObserver"));
    }
}
