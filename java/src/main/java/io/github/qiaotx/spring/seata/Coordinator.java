package io.github.qiaotx.spring.seata;

import io.netty.channel.Channel;
import java.util.Arrays;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import org.apache.seata.core.rpc.netty.ChannelUtil;
import org.apache.seata.core.rpc.netty.RmNettyRemotingClient;
import org.apache.seata.core.rpc.netty.TmNettyRemotingClient;

/**
 * What the connected nodes of the coordinator have said of themselves. Like Seata's client, it exists once in a
 * process. {@link Exchange} sends extensions to the nodes.
 */
public final class Coordinator {
    /** A node without this capability would take the client for Qiao's Go SDK, so it is sent no extension. */
    static final String REQUIRED = "seata-undo";

    private static final Map<Channel, Node> NODES = new ConcurrentHashMap<>();
    private static volatile boolean enabled;

    private record Node(String address, Set<String> capabilities) {
        boolean supports(String capability) {
            return capabilities.contains(REQUIRED) && capabilities.contains(capability);
        }
    }

    private Coordinator() {}

    /** Has Seata's client ask for extensions whenever it connects. Until then the starter changes no message. */
    public static void enable() {
        enabled = true;
    }

    static boolean enabled() {
        return enabled;
    }

    /** Returns whether extensions can be sent, a node is connected, and every connected node has the capability. */
    public static boolean supports(String capability) {
        return !NODES.isEmpty()
                && NODES.values().stream().allMatch(node -> node.supports(capability))
                && !mergesRequests();
    }

    /** Returns whether the node at an address, as Seata's hooks are given it, may be sent extensions. */
    static boolean serves(String address) {
        return NODES.values().stream()
                .filter(node -> node.address().equals(address))
                .map(node -> node.supports(REQUIRED))
                .reduce(Boolean::logicalAnd)
                .orElse(false);
    }

    /** Notes a node's answer to the registration of a connection. */
    static void welcome(Channel channel, Map<String, String> head) {
        String[] list = head.getOrDefault("qiao-capabilities", "").split(",", -1);
        NODES.put(channel, new Node(ChannelUtil.getAddressFromChannel(channel), Set.copyOf(Arrays.asList(list))));
    }

    static void forget(Channel channel) {
        NODES.remove(channel);
    }

    /** A system property or a configuration centre can override what the starter has set. */
    private static boolean mergesRequests() {
        return RmNettyRemotingClient.getInstance().isEnableClientBatchSendRequest()
                || TmNettyRemotingClient.getInstance().isEnableClientBatchSendRequest();
    }
}
