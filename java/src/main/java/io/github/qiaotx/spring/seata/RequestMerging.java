package io.github.qiaotx.spring.seata;

import java.lang.reflect.Field;
import java.util.Objects;
import org.apache.seata.core.rpc.netty.AbstractNettyRemotingClient;
import org.apache.seata.core.rpc.netty.RmNettyRemotingClient;
import org.apache.seata.core.rpc.netty.TmNettyRemotingClient;
import org.springframework.util.ReflectionUtils;

/**
 * Keeps Seata's client from merging several requests into one message. A merged request has no head map, and is sent by
 * a background thread that cannot see the caller's thread-local state.
 *
 * <p>This class sets a field in the client objects, because no configuration setting works everywhere. With a
 * configuration centre, Seata ignores Spring's environment. Without a configuration centre, Seata 1.6 fails to start if
 * the setting is a system property.
 */
final class RequestMerging {
    private static final Field ENABLED = Objects.requireNonNull(
            ReflectionUtils.findField(AbstractNettyRemotingClient.class, "enableClientBatchSendRequest", boolean.class),
            "Seata's client has no field enableClientBatchSendRequest");

    private RequestMerging() {}

    /**
     * Turns merging off, and returns whether it is off now. It stays on where a system property asks for it. Call this
     * before each use of the client, since a configuration centre can turn merging on at any time.
     */
    static boolean turnOff() {
        RmNettyRemotingClient rm = RmNettyRemotingClient.getInstance();
        TmNettyRemotingClient tm = TmNettyRemotingClient.getInstance();
        boolean rmIsOff =
                !rm.isEnableClientBatchSendRequest() || turnOff(rm, "transport.enableRmClientBatchSendRequest");
        boolean tmIsOff =
                !tm.isEnableClientBatchSendRequest() || turnOff(tm, "transport.enableTmClientBatchSendRequest");
        return rmIsOff && tmIsOff;
    }

    private static boolean turnOff(AbstractNettyRemotingClient client, String systemProperty) {
        if (Boolean.getBoolean(systemProperty)) {
            return false;
        }
        ReflectionUtils.makeAccessible(ENABLED);
        ReflectionUtils.setField(ENABLED, client, false);
        return true;
    }
}
