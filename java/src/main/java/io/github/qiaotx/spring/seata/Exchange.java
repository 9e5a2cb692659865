package io.github.qiaotx.spring.seata;

import java.util.ArrayList;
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
 * try (Exchange exchange = Exchange.open(GlobalLockQueryRequest.class, Map.of("qiao-wait", "1000"))) {
 *     RmNettyRemotingClient.getInstance().sendSyncRequest(request);
 *     String holder = exchange.answer().get("qiao-holder");
 * }
 * }</pre>
 *
 * <p>The {@code qiao-request} of a {@code BranchRegisterRequest} names the holder whose reservation it ends. Take that
 * name from {@link RequestKeys#next}, and use it for one branch only.
 */
public final class Exchange implements AutoCloseable {
    private static final ThreadLocal<Exchange> INNERMOST = new ThreadLocal<>();
    private static final Map<RpcMessage, Exchange> BY_REQUEST = new ConcurrentHashMap<>();

    private final Class<? extends AbstractMessage> type;
    private final Map<String, String> head;
    private final Exchange outer = INNERMOST.get();
    private final List<RpcMessage> requests = new ArrayList<>();
    private volatile Map<String, String> answer = Map.of();

    private Exchange(Class<? extends AbstractMessage> type, Map<String, String> head) {
        this.type = type;
        this.head = head;
    }

    /** Opens an exchange for the requests of exactly one class. Exchanges nest, and close in reverse order. */
    public static Exchange open(Class<? extends AbstractMessage> type, Map<String, String> head) {
        Exchange exchange = new Exchange(type, head);
        INNERMOST.set(exchange);
        return exchange;
    }

    /** Sends an extension that travels as a lock query without rows, and returns the head map of the answer. */
    public static Map<String, String> query(String xid, String resource, Map<String, String> head)
            throws TimeoutException {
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
            request.getHeadMap().putAll(exchange.head);
            exchange.answer = Map.of();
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
