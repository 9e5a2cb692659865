package io.github.qiaotx.spring.call;

import io.github.qiaotx.spring.caller.Caller;
import io.github.qiaotx.spring.receipt.Scope;
import io.github.qiaotx.spring.receipt.Scopes;
import io.github.qiaotx.spring.seata.Exchange;
import java.util.concurrent.TimeoutException;
import org.apache.seata.core.protocol.transaction.GlobalRollbackRequest;
import org.apache.seata.core.rpc.netty.TmNettyRemotingClient;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/**
 * Keeps the lock queue from causing a double write by making a request late.
 *
 * <p>A request is <em>delayed</em> if it, or a service that it has called, has queued for longer than Seata's client
 * polls. Without the starter it would have failed at that point. With the starter it goes on, and may write and then miss
 * its caller's deadline. The caller would repeat it, so the transaction is rolled back just before the deadline.
 */
public final class Delays {
    private static final Logger LOG = LoggerFactory.getLogger(Delays.class);
    private static final String CAUSE = "a call has queued for rows, and could then not reply before its time-out";

    private Delays() {}

    /** Returns the caller for whom the current thread works in a transaction. */
    public static Caller callerOf(String xid) {
        return Scopes.current(xid).map(Scope::caller).orElseGet(Caller::unknown);
    }

    /** Records that the current thread's work in a transaction is delayed. */
    public static void record(String xid) {
        Scopes.current(xid).ifPresent(Delays::record);
    }

    static void record(Scope scope) {
        scope.markDelayed();
        if (!scope.repetitionIsRefused()) {
            scope.caller().rollBackIfLate(scope.xid(), () -> rollBack(scope.xid()));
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
