package io.github.qiaotx.spring.call;

import io.github.qiaotx.spring.caller.Caller;
import io.github.qiaotx.spring.receipt.Scope;
import io.github.qiaotx.spring.receipt.Scopes;
import io.github.qiaotx.spring.seata.Exchange;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import org.apache.seata.core.protocol.transaction.GlobalRollbackRequest;
import org.apache.seata.core.rpc.netty.TmNettyRemotingClient;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/**
 * Prevents the double write that could follow when a wait in the lock queue makes a request late.
 *
 * <p>A request is <em>delayed</em> if it, or a service that it has called, has waited in the queue. It may get its rows
 * in time, write, and then miss its caller's deadline, so that the caller repeats it. In an unchecked transaction both
 * attempts would commit, so this class rolls the transaction back just before the deadline. If the request has begun
 * the transaction itself, its commit is refused instead.
 */
public final class Delays {
    private static final Logger LOG = LoggerFactory.getLogger(Delays.class);
    public static final String CAUSE = "a call has queued for rows, and could then not reply before its time-out";

    /** Shorter waits are ignored, because they are within the normal variation of a request's duration. */
    private static final long MIN_MILLIS = 20;

    private Delays() {}

    /** Returns the caller of the current thread's scope. Without a scope, the result has an unknown timeout. */
    public static Caller callerOf(String xid) {
        return Scopes.current(xid).map(Scope::caller).orElseGet(() -> Caller.of(Caller.UNKNOWN));
    }

    /**
     * Records a wait of the current thread's scope that has just ended.
     *
     * @param start the value of {@link System#nanoTime} when the wait began
     */
    public static void recordSince(String xid, long start) {
        long millis = TimeUnit.NANOSECONDS.toMillis(System.nanoTime() - start);
        if (millis >= MIN_MILLIS) {
            Scopes.current(xid).ifPresent(scope -> record(scope, millis));
        }
    }

    static void record(Scope scope, long millis) {
        scope.caller().addDelay(millis);
        if (scope.repetitionWouldCommit()) {
            scope.caller().whenLate(() -> rollBack(scope.xid()));
        }
    }

    private static void rollBack(String xid) {
        LOG.warn("Asking to roll back transaction {}, because {}; give the call a longer time-out", xid, CAUSE);
        GlobalRollbackRequest request = new GlobalRollbackRequest();
        request.setXid(xid);
        try (Exchange unused = Exchange.open(GlobalRollbackRequest.class, "qiao-cause", CAUSE, "qiao-late", "1")) {
            TmNettyRemotingClient.getInstance().sendSyncRequest(request);
        } catch (TimeoutException | RuntimeException e) {
            LOG.warn("The rollback of transaction {} has not been confirmed; check it for a double write", xid, e);
        }
    }
}
