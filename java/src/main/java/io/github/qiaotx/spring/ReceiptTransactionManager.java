package io.github.qiaotx.spring;

import io.github.qiaotx.spring.call.ManualRollback;
import io.github.qiaotx.spring.receipt.Receipt;
import io.github.qiaotx.spring.receipt.Scope;
import io.github.qiaotx.spring.receipt.Scopes;
import io.github.qiaotx.spring.seata.Coordinator;
import io.github.qiaotx.spring.seata.Exchange;
import io.github.qiaotx.spring.seata.Hazard;
import java.util.HashMap;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.TimeUnit;
import org.apache.seata.common.Constants;
import org.apache.seata.core.exception.TmTransactionException;
import org.apache.seata.core.exception.TransactionException;
import org.apache.seata.core.exception.TransactionExceptionCode;
import org.apache.seata.core.model.GlobalStatus;
import org.apache.seata.core.model.TransactionManager;
import org.apache.seata.core.protocol.transaction.GlobalBeginRequest;
import org.apache.seata.core.protocol.transaction.GlobalCommitRequest;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/** Opens the initiator's scope at the begin of a transaction, and sends its receipt with the commit. */
final class ReceiptTransactionManager implements TransactionManager {
    private static final Logger LOG = LoggerFactory.getLogger(ReceiptTransactionManager.class);
    private static final Set<GlobalStatus> COMMITS = Set.of(
            GlobalStatus.Committed, GlobalStatus.Committing, GlobalStatus.AsyncCommitting, GlobalStatus.CommitRetrying);

    /** The true statuses Rollbacking, RollbackRetrying and Rollbacked, which Seata would take for a time-out. */
    private static final Set<String> ROLLBACKS = Set.of("4", "5", "11");

    /** How long after its time-out a transaction that nobody ends is forgotten. It cannot commit by then. */
    private static final long GRACE_MILLIS = TimeUnit.MINUTES.toMillis(10);

    private final TransactionManager seata;
    private final boolean checked;
    private final Map<String, Transaction> open = new ConcurrentHashMap<>();

    private static final class Transaction {
        final Scope scope;
        final CompletableFuture<Void> ended = new CompletableFuture<>();

        /** Seata repeats a commit that throws, and the coordinator gives its reason only until it has rolled back. */
        volatile CommitRefusedException refusal;

        Transaction(Scope scope) {
            this.scope = scope;
        }
    }

    private record Answer(GlobalStatus status, Map<String, String> head) {
        String mismatch() {
            return head.get("qiao-mismatch");
        }
    }

    ReceiptTransactionManager(TransactionManager seata, boolean checked) {
        this.seata = seata;
        this.checked = checked;
    }

    TransactionManager seata() {
        return seata;
    }

    @Override
    public String begin(String application, String group, String name, int timeout) throws TransactionException {
        if (name != null && name.startsWith(Constants.SAGA_TRANS_NAME_PREFIX)) { // its steps may be repeated
            return seata.begin(application, group, name, timeout);
        }
        Map<String, String> head = new HashMap<>(Map.of("qiao-checked", checked ? "1" : ""));
        TransactionalMethods.businessKey().ifPresent(key -> head.put("qiao-key", key));
        try (Exchange exchange = Exchange.open(GlobalBeginRequest.class, head)) {
            String xid = seata.begin(application, group, name, timeout);
            if (checked && !exchange.answer().containsKey("qiao-compared")) {
                seata.rollback(xid);
                throw new TmTransactionException(TransactionExceptionCode.BeginFailed, cannotCheck());
            }
            if (Coordinator.inUse()) {
                track(Scope.ofInitiator(xid, checked), timeout);
            }
            return xid;
        }
    }

    @SuppressWarnings("FutureReturnValueIgnored") // removing an entry cannot fail
    private void track(Scope scope, int timeout) {
        Transaction transaction = new Transaction(scope);
        open.put(scope.xid(), transaction);
        Scopes.open(scope);
        transaction
                .ended
                .completeOnTimeout(null, timeout + GRACE_MILLIS, TimeUnit.MILLISECONDS)
                .thenRun(() -> {
                    open.remove(scope.xid());
                    Scopes.close(scope);
                });
    }

    @Override
    public GlobalStatus commit(String xid) throws TransactionException {
        ManualRollback.leaving(xid);
        Transaction transaction = open.get(xid);
        if (transaction == null) {
            return seata.commit(xid);
        }
        if (transaction.refusal != null) {
            throw transaction.refusal;
        }
        try {
            GlobalStatus status = checked ? commitOrRefuse(transaction.scope) : commitAndWarn(transaction.scope);
            transaction.ended.complete(null);
            return status;
        } catch (CommitRefusedException e) {
            transaction.refusal = e;
            throw e;
        }
    }

    private GlobalStatus commitAndWarn(Scope scope) throws TransactionException {
        Answer answer = send(scope);
        if (answer.mismatch() != null) {
            String remedy = "correct its data, and set qiao.checked=true";
            LOG.warn("Transaction {} has committed, although {}; {}", scope.xid(), answer.mismatch(), remedy);
        }
        return answer.status();
    }

    private GlobalStatus commitOrRefuse(Scope scope) throws TransactionException {
        String xid = scope.xid();
        // An earlier request, whose answer was lost, may have committed.
        if (Coordinator.problem().isPresent() && !COMMITS.contains(seata.rollback(xid))) {
            throw new CommitRefusedException(xid, cannotCheck());
        }
        Answer answer = send(scope);
        if (COMMITS.contains(answer.status())) {
            if (!answer.head().containsKey("qiao-compared")) {
                Hazard.UNCHECKED_COMMIT.report(xid, "an older node has committed it, and given no verdict");
            }
        } else if (answer.mismatch() != null) {
            throw new CommitRefusedException(xid, answer.mismatch());
        } else if (ROLLBACKS.contains(answer.head().getOrDefault("qiao-status", ""))) {
            throw new CommitRefusedException(xid, "an XA branch has failed, or somebody else has asked for that");
        }
        return answer.status();
    }

    private Answer send(Scope scope) throws TransactionException {
        Map<String, String> head = new HashMap<>();
        head.put("qiao-receipt", scope.receipt().encode(Receipt.COMMIT_ROOM));
        head.put("qiao-calls", scope.callNames());
        if (checked) {
            head.putAll(Map.of("qiao-checked", "1", "qiao-failed-calls", "1", "qiao-xa-failure", "1"));
        }
        try (Exchange exchange = Exchange.open(GlobalCommitRequest.class, head)) {
            GlobalStatus status = seata.commit(scope.xid());
            return new Answer(status, exchange.answer());
        }
    }

    private static String cannotCheck() {
        return "qiao.checked is set, but "
                + Coordinator.problem()
                        .orElse("the coordinator's leader does not compare receipts; upgrade every node");
    }

    @Override
    public GlobalStatus rollback(String xid) throws TransactionException {
        ManualRollback.leaving(xid);
        GlobalStatus status = seata.rollback(xid);
        ManualRollback.rolledBack(xid);
        Optional.ofNullable(open.get(xid)).ifPresent(transaction -> transaction.ended.complete(null));
        return status;
    }

    @Override
    public GlobalStatus getStatus(String xid) throws TransactionException {
        return seata.getStatus(xid);
    }

    @Override
    public GlobalStatus globalReport(String xid, GlobalStatus status) throws TransactionException {
        return seata.globalReport(xid, status);
    }
}
