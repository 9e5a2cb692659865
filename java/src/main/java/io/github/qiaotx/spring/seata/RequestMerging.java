package io.github.qiaotx.spring.seata;

import java.util.ArrayList;
import java.util.Set;
import org.apache.seata.config.Configuration;
import org.apache.seata.config.ConfigurationChangeListener;
import org.apache.seata.config.ConfigurationFactory;
import org.apache.seata.core.rpc.netty.RmNettyRemotingClient;
import org.apache.seata.core.rpc.netty.TmNettyRemotingClient;
import org.slf4j.LoggerFactory;

/**
 * Keeps Seata's client from merging requests. A merged request has no head map, and is sent by a thread that knows
 * nothing of its caller.
 */
public final class RequestMerging {
    private static final String[] KEYS = {
        "transport.enableRmClientBatchSendRequest", "transport.enableTmClientBatchSendRequest"
    };

    private RequestMerging() {}

    /**
     * Must precede the creation of Seata's client. It sets system properties, because Seata prefers those to every type
     * of configuration, while it ignores Spring's environment under a configuration centre.
     */
    public static void turnOff() {
        for (String key : KEYS) {
            System.getProperties().putIfAbsent(key, "false");
        }
    }

    /**
     * Makes the running client ignore changes of the two keys in a configuration centre. It would follow them in spite of
     * the system properties, and then have no thread to send the merged requests.
     */
    public static void keepOff() {
        try {
            for (String key : KEYS) {
                removeListeners(ConfigurationFactory.getInstance(), key);
            }
        } catch (RuntimeException e) { // Seata's view of Spring's environment has no listeners, and fails to list them
            LoggerFactory.getLogger(RequestMerging.class).debug("Seata's configuration does not list its listeners", e);
        }
    }

    private static void removeListeners(Configuration configuration, String key) {
        Set<ConfigurationChangeListener> listeners = configuration.getConfigListeners(key);
        if (listeners != null) {
            new ArrayList<>(listeners).forEach(listener -> configuration.removeConfigListener(key, listener));
        }
    }

    static boolean isOn() {
        return RmNettyRemotingClient.getInstance().isEnableClientBatchSendRequest()
                || TmNettyRemotingClient.getInstance().isEnableClientBatchSendRequest();
    }
}
