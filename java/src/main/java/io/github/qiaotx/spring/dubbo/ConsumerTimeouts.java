package io.github.qiaotx.spring.dubbo;

import io.github.qiaotx.spring.caller.Caller;
import java.lang.reflect.Field;
import java.util.Arrays;
import java.util.regex.Pattern;
import org.apache.dubbo.common.constants.CommonConstants;
import org.apache.dubbo.remoting.exchange.Request;
import org.apache.dubbo.rpc.Invocation;
import org.springframework.util.ReflectionUtils;

/** Finds the consumer's timeout for an incoming Dubbo call. */
final class ConsumerTimeouts {
    private static final Pattern POSITIVE = Pattern.compile("[1-9][0-9]{0,17}");

    private ConsumerTimeouts() {}

    /** Returns the timeout in milliseconds, {@link Caller#NEVER} or {@link Caller#UNKNOWN}. Dubbo 2.7 sends none. */
    static long of(Invocation invocation) {
        if (isOneWay(invocation) || isStream(invocation)) {
            return Caller.NEVER;
        }
        // Triple in Dubbo 3.3 parses the header grpc-timeout into an attribute. Other protocols and versions use an
        // attachment.
        for (Object value : Arrays.asList(
                invocation.get(CommonConstants.TIMEOUT_KEY),
                invocation.getObjectAttachment(CommonConstants.TIMEOUT_KEY))) {
            if (POSITIVE.matcher(String.valueOf(value)).matches()) {
                return Long.parseLong(value.toString());
            }
        }
        return Caller.UNKNOWN;
    }

    /**
     * Returns whether the call is one-way, which only the request's frame shows. A one-way call also carries a timeout,
     * but its caller neither waits for it nor repeats it.
     */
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
