package io.github.qiaotx.spring.lock;

import io.github.qiaotx.spring.seata.Coordinator;
import io.github.qiaotx.spring.seata.Exchange;
import java.time.Duration;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.TimeoutException;
import org.apache.seata.core.protocol.transaction.BranchRegisterRequest;
import org.apache.seata.core.protocol.transaction.GlobalLockQueryRequest;
import org.apache.seata.core.protocol.transaction.GlobalLockQueryResponse;
import org.apache.seata.core.rpc.netty.RmNettyRemotingClient;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import org.springframework.core.NestedExceptionUtils;

/** Sends Reserve and Release of {@code docs/extensions.md}. A row is a lock key of its own, such as {@code stock:1}. */
final class LockQueue {
    private static final Logger LOG = LoggerFactory.getLogger(LockQueue.class);
    private static final String REQUEST_KEY = "qiao-request";

    /** A local transaction. Its name is also the idempotency key of its branch, so it is never used again. */
    record Holder(String xid, String resource, String name) {}

    boolean available() {
        return Coordinator.supports("reserve");
    }

    /**
     * Waits for the holder's turn, and returns whether it has come.
     *
     * @param holdsLocks whether the holder has locks in the database, which the rollback of another may need
     */
    boolean reserve(Holder holder, Set<String> rows, Duration wait, boolean holdsLocks) {
        GlobalLockQueryRequest request = request(holder);
        request.setLockKey(String.join(";", rows));
        request.setApplicationData(holdsLocks ? "{\"autoCommit\":false}" : null);
        return send(request, Map.of("qiao-reserve", holder.name(), "qiao-wait", String.valueOf(wait.toMillis())));
    }

    /** Ends a local transaction and its turn. A branch that Seata registers meanwhile saves the release. */
    Object finish(Holder holder, Action<Object> ending) throws Throwable {
        Exchange registration = Exchange.open(BranchRegisterRequest.class, Map.of(REQUEST_KEY, holder.name()));
        try (registration) {
            return ending.run();
        } finally {
            if (!registration.answer().containsKey(REQUEST_KEY)) {
                release(holder);
            }
        }
    }

    /** Ends the holder's turn for all its rows, without waiting for the answer. */
    void release(Holder holder) {
        Map<String, String> head = Map.of("qiao-release", "holder", "qiao-reserve", holder.name());
        Background.THREADS.execute(() -> send(request(holder), head));
    }

    private static GlobalLockQueryRequest request(Holder holder) {
        GlobalLockQueryRequest request = new GlobalLockQueryRequest();
        request.setXid(holder.xid());
        request.setResourceId(holder.resource());
        return request;
    }

    private static boolean send(GlobalLockQueryRequest request, Map<String, String> head) {
        try (Exchange exchange = Exchange.open(GlobalLockQueryRequest.class, head)) {
            Object answer = RmNettyRemotingClient.getInstance().sendSyncRequest(request);
            return answer instanceof GlobalLockQueryResponse response && response.isLockable();
        } catch (TimeoutException | RuntimeException e) {
            if (NestedExceptionUtils.getMostSpecificCause(e) instanceof InterruptedException) {
                Thread.currentThread().interrupt(); // Seata has cleared the flag
            }
            LOG.debug("The coordinator has not answered {} {}", request, head, e);
            return false;
        }
    }
}
