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
 * Adds entries to the head map of the requests that the current thread sends through Seata's client, and reads that of
 * the answer. A node that does not know the starter gets the plain request.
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
     * Opens an exchange for the requests of exactly one class. Exchanges nest, and close in reverse order.
     *
     * @param head keys and values in turn. An entry with an empty value is not sent.
     */
    public static Exchange open(Class<? extends AbstractMessage> type, String... head) {
        Exchange exchange = new Exchange(type, head);
        INNERMOST.set(exchange);
        return exchange;
    }

    /** Sends an extension that travels as a lock query without rows, and returns the head map of the answer. */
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

    /** Returns the head map of the answer to the last request. It is empty if there was none. */
    public Map<String, String> answer() {
        return answer;
    }

    @Override
    public void close() {
        requests.forEach(BY_REQUEST::remove);
        INNERMOST.set(outer);
    }

    /** Extends a request that the current thread is about to send. */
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
