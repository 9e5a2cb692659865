package io.github.qiaotx.spring.seata;

import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.TimeoutException;
import org.apache.seata.core.protocol.AbstractMessage;
import org.apache.seata.core.protocol.RpcMessage;
import org.apache.seata.core.protocol.transaction.GlobalLockQueryRequest;
import org.apache.seata.core.rpc.netty.RmNettyRemotingClient;

/**
 * Adds entries to the head map of the requests that the current thread sends through Seata's client, and captures the
 * head map of the response. The <em>head map</em> is a set of key-value pairs in each frame of Seata's protocol, and
 * carries Qiao's extensions. A node that does not support the starter gets the plain request.
 *
 * <pre>{@code
 * try (Exchange exchange = Exchange.open(GlobalLockQueryRequest.class, "qiao-wait", "1000")) {
 *     RmNettyRemotingClient.getInstance().sendSyncRequest(request);
 *     String holder = exchange.answer().get("qiao-holder");
 * }
 * }</pre>
 */
public final class Exchange implements AutoCloseable {
    private static final ThreadLocal<Exchange> INNERMOST = new ThreadLocal<>();
    private static final Map<RpcMessage, Exchange> BY_REQUEST = new ConcurrentHashMap<>();

    private final Class<? extends AbstractMessage> type;
    private final String[] head;
    private final Exchange outer = INNERMOST.get();
    private final List<RpcMessage> requests = new ArrayList<>();
    private volatile Map<String, String> answer = Collections.emptyMap();

    private Exchange(Class<? extends AbstractMessage> type, String... head) {
        this.type = type;
        this.head = head;
    }

    /**
     * Opens an exchange for requests of exactly the given class, not its subclasses. Exchanges may be nested, and must
     * be closed in reverse order.
     *
     * @param head alternating keys and values. An entry with an empty value is not sent.
     */
    public static Exchange open(Class<? extends AbstractMessage> type, String... head) {
        Exchange exchange = new Exchange(type, head);
        INNERMOST.set(exchange);
        return exchange;
    }

    /** Sends an extension that travels as a lock query without rows, and returns the head map of the response. */
    public static Map<String, String> query(String xid, String resource, String... head) throws TimeoutException {
        GlobalLockQueryRequest request = new GlobalLockQueryRequest();
        request.setXid(xid);
        request.setResourceId(resource);
        request.setLockKey("");
        try (Exchange exchange = open(GlobalLockQueryRequest.class, head)) {
            RmNettyRemotingClient.getInstance().sendSyncRequest(request);
            return exchange.answer();
        }
    }

    /** Returns the head map of the response to the last request. It is empty if there was no response. */
    public Map<String, String> answer() {
        return answer;
    }

    @Override
    public void close() {
        requests.forEach(BY_REQUEST::remove);
        INNERMOST.set(outer);
    }

    /** Adds the entries of the innermost matching exchange to a request that the current thread is about to send. */
    static void sending(RpcMessage request) {
        Exchange exchange = INNERMOST.get();
        while (exchange != null && exchange.type != request.getBody().getClass()) {
            exchange = exchange.outer;
        }
        if (exchange != null) {
            for (int i = 0; i < exchange.head.length; i += 2) {
                if (!exchange.head[i + 1].isEmpty()) {
                    request.putHead(exchange.head[i], exchange.head[i + 1]);
                }
            }
            exchange.answer = Collections.emptyMap();
            exchange.requests.add(request);
            BY_REQUEST.put(request, exchange);
        }
    }

    static void answered(RpcMessage request, Map<String, String> head) {
        Exchange exchange = BY_REQUEST.get(request);
        if (exchange != null) {
            exchange.answer = head;
        }
    }
}
