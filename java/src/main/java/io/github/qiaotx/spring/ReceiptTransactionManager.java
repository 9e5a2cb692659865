package io.github.qiaotx.spring;

import io.github.qiaotx.spring.call.Delays;
import io.github.qiaotx.spring.call.LostContext;
import io.github.qiaotx.spring.call.ManualRollback;
import io.github.qiaotx.spring.caller.Caller;
import io.github.qiaotx.spring.receipt.HiddenError;
import io.github.qiaotx.spring.receipt.Receipt;
import io.github.qiaotx.spring.receipt.Scope;
import io.github.qiaotx.spring.receipt.Scopes;
import io.github.qiaotx.spring.save.ReadMemory;
import io.github.qiaotx.spring.seata.Coordinator;
import io.github.qiaotx.spring.seata.Exchange;
import io.github.qiaotx.spring.seata.Hazard;
import io.github.qiaotx.spring.seata.KeepAlives;
import io.github.qiaotx.spring.support.Background;
import io.github.qiaotx.spring.support.Statistics;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.Future;
import java.util.concurrent.TimeUnit;
import org.apache.seata.common.Constants;
import org.apache.seata.core.exception.TmTransactionException;
import org.apache.seata.core.exception.TransactionException;
import org.apache.seata.core.exception.TransactionExceptionCode;
import org.apache.seata.core.model.GlobalStatus;
import org.apache.seata.core.model.TransactionManager;
import org.apache.seata.core.protocol.transaction.GlobalBeginRequest;
import org.apache.seata.core.protocol.transaction.GlobalCommitRequest;
import org.apache.seata.core.protocol.transaction.GlobalRollbackRequest;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/**
 * Wraps Seata's transaction manager to add receipts. When this service begins a transaction, the wrapper opens the
 * initiator's {@link Scope}. At the commit it sends the scope's {@link Receipt}, which lists the work that the
 * initiator knows of. The coordinator compares that list with the registered branches.
 */
final class ReceiptTransactionManager implements TransactionManager {
    private static final Logger LOG = LoggerFactory.getLogger(ReceiptTransactionManager.class);
    private static final List<GlobalStatus> COMMITS = Arrays.asList(
            GlobalStatus.Committed, GlobalStatus.Committing, GlobalStatus.AsyncCommitting, GlobalStatus.CommitRetrying);

    /**
     * The codes of the statuses Rollbacking, RollbackRetrying and Rollbacked. The coordinator sends the true status in
     * the head map. From the reply's body alone, Seata would take these statuses for a timeout.
     */
    private static final List<String> ROLLBACKS = Arrays.asList("4", "5", "11");

    private static final String ORPHAN_EXPLANATION =
            "; a call has written, and then timed out, failed or been repeated. It is safe to run the transaction again";
    private static final String HIDDEN_ERROR_REMEDY =
            "; check the reply and throw an exception, or make the call inside Qiao.acceptErrors";

    /**
     * How long after its timeout a transaction is forgotten if the application never ends it. It can no longer commit
     * by then.
     */
    private static final long GRACE_MILLIS = TimeUnit.MINUTES.toMillis(10);

    private final TransactionManager seata;
    private final boolean checked;
    private final boolean refuseHiddenErrors;
    private final boolean safeDefaults;

    /** The property that messages name if the coordinator cannot give a guarantee. */
    private final String guarantee;

    private final Map<String, Transaction> open = new ConcurrentHashMap<>();

    private static final class Transaction {
        final Scope scope;
        final Future<?> expiry;

        /** The value of {@link System#nanoTime} at the transaction's timeout. */
        final long deadline;

        /**
         * The refusal of the commit, or null. It is cached because Seata retries a commit that throws, and the
         * coordinator repeats its reason only until the rollback has finished.
         */
        volatile CommitRefusedException refusal;

        Transaction(Scope scope, Future<?> expiry, int timeoutMillis) {
            this.deadline = System.nanoTime() + TimeUnit.MILLISECONDS.toNanos(timeoutMillis);
            this.scope = scope;
            this.expiry = expiry;
        }
    }

    ReceiptTransactionManager(TransactionManager seata, QiaoProperties properties) {
        this.seata = seata;
        this.checked = properties.checked();
        this.refuseHiddenErrors = properties.refuseHiddenErrors();
        this.safeDefaults = properties.safeDefaults();
        this.guarantee = properties.guarantee().orElse("");
    }

    TransactionManager seata() {
        return seata;
    }

    @Override
    public String begin(String application, String group, String name, int timeout) throws TransactionException {
        if (name != null && name.startsWith(Constants.SAGA_TRANS_NAME_PREFIX)) { // a saga may repeat its steps
            return seata.begin(application, group, name, timeout);
        }
        boolean wasInUse = Coordinator.prepareClient();
        Optional<String> outer = OuterTransactions.problem(name);
        if (safeDefaults && outer.isPresent()) {
            throw new IllegalStateException(outer.get());
        }
        try (Exchange exchange = Exchange.open(GlobalBeginRequest.class, beginHead())) {
            String xid = seata.begin(application, group, name, timeout);
            if (checked && !exchange.answer().containsKey("qiao-compared")) {
                throw refuseBegin(xid);
            }
            if (wasInUse || Coordinator.prepareClient()) { // the begin may have made the first connection
                track(Scope.ofInitiator(xid, checked, Caller.current()), name, timeout);
            } else if (refuseHiddenErrors || safeDefaults) {
                throw refuseBegin(xid);
            }
            outer.ifPresent(cause -> LostContext.report(xid, cause));
            return xid;
        }
    }

    private String[] beginHead() {
        return new String[] {
            "qiao-checked", flag(),
            "qiao-key", TransactionalMethods.businessKey().orElse(""),
            "qiao-keep-alive", safeDefaults ? "1" : ""
        };
    }

    private TransactionException refuseBegin(String xid) throws TransactionException {
        seata.rollback(xid);
        return new TmTransactionException(TransactionExceptionCode.BeginFailed, cannotCheck());
    }

    private void track(Scope scope, String name, int timeout) {
        Future<?> expiry = Background.after(timeout + GRACE_MILLIS, () -> forget(scope.xid()));
        open.put(scope.xid(), new Transaction(scope, expiry, timeout));
        scope.setEndpoint(() -> String.valueOf(name));
        Scopes.open(scope);
        if (safeDefaults) {
            KeepAlives.start(scope.xid(), timeout);
        }
    }

    private void forget(String xid) {
        Transaction transaction = open.remove(xid);
        if (transaction != null) {
            transaction.expiry.cancel(false);
            Scopes.close(transaction.scope);
            ReadMemory.SHARED.end(xid);
        }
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
            awaitTasks(transaction);
            GlobalStatus status = commitOrRefuse(transaction.scope);
            forget(xid);
            return status;
        } catch (CommitRefusedException e) {
            Statistics.REFUSED_COMMITS.increment();
            transaction.refusal = e;
            ReadMemory.SHARED.end(xid);
            throw e;
        } finally {
            KeepAlives.stop(xid); // if Seata's retries cannot reach the coordinator either, the rows are freed
        }
    }

    /** Waits for the transaction's work on other threads, and refuses the commit if some of it has failed. */
    private void awaitTasks(Transaction transaction) throws TransactionException {
        String xid = transaction.scope.xid();
        long limit = Math.max(TimeUnit.NANOSECONDS.toMillis(transaction.deadline - System.nanoTime()), 0);
        Optional<Throwable> failure = transaction.scope.tasks().await(limit);
        if (!failure.isPresent()) {
            return;
        }
        String cause = "its work on another thread has failed with " + failure.get();
        if (rollsBack(xid, cause)) {
            CommitRefusedException refusal = new CommitRefusedException(xid, cause);
            refusal.initCause(failure.get());
            throw refusal;
        }
    }

    /**
     * Commits the scope's transaction, or throws {@link CommitRefusedException} if a check fails. A check can fail in
     * this process before the commit request is sent, or at the coordinator.
     */
    private GlobalStatus commitOrRefuse(Scope scope) throws TransactionException {
        String xid = scope.xid();
        Receipt receipt = scope.receipt();
        Optional<HiddenError> hidden = receipt.hiddenError();
        if (refuseHiddenErrors
                && hidden.isPresent()
                && rollsBack(xid, hidden.get().toString())) {
            Hazard.REFUSED_COMMIT.report(xid, hidden.get().toString());
            throw new CommitRefusedException(xid, hidden.get() + HIDDEN_ERROR_REMEDY);
        }
        if (scope.caller().isLateBecauseOfDelay() && rollsBack(xid, Delays.CAUSE)) {
            throw new CommitRefusedException(xid, Delays.CAUSE + "; give the call a longer time-out");
        }
        Coordinator.prepareClient();
        if (checked && Coordinator.problem().isPresent() && rollsBack(xid, "")) {
            throw new CommitRefusedException(xid, cannotCheck());
        }
        try (Exchange exchange = Exchange.open(GlobalCommitRequest.class, commitHead(scope, receipt))) {
            GlobalStatus status = seata.commit(xid);
            if (COMMITS.contains(status)) {
                Statistics.COMMITTED.increment();
                reportHazards(xid, exchange.answer(), hidden);
            } else if (KeepAlives.silence(xid).isPresent() && status.name().contains("Rollback")) {
                throw new CommitRefusedException(xid, KeepAlives.silence(xid).orElse(""));
            } else if (checked) {
                throwIfRefused(xid, exchange.answer());
            }
            return status;
        }
    }

    /**
     * Requests a rollback, and returns whether the transaction rolls back. It returns false if an earlier commit
     * request has succeeded, although its reply was lost.
     */
    private boolean rollsBack(String xid, String cause) throws TransactionException {
        try (Exchange unused = Exchange.open(GlobalRollbackRequest.class, "qiao-cause", cause)) {
            return !COMMITS.contains(seata.rollback(xid));
        }
    }

    private String[] commitHead(Scope scope, Receipt receipt) {
        return new String[] {
            "qiao-receipt", receipt.encode(Receipt.COMMIT_ROOM),
            "qiao-calls", scope.callNames(),
            "qiao-checked", flag(),
            "qiao-failed-calls", flag(),
            "qiao-xa-failure", flag()
        };
    }

    /** Returns the value of a head map flag that only checked transactions send. An empty value is not sent. */
    private String flag() {
        return checked ? "1" : "";
    }

    /** Reports any signs that a committed transaction may not have been atomic. */
    private void reportHazards(String xid, Map<String, String> verdict, Optional<HiddenError> hidden) {
        if (checked && !verdict.containsKey("qiao-compared")) {
            Hazard.UNCHECKED_COMMIT.report(xid, "the coordinator has committed it without a check");
        }
        String mismatch = verdict.get("qiao-mismatch");
        if (mismatch != null) {
            Hazard.ORPHAN_BRANCH.count();
            LOG.warn(
                    "Transaction {} has committed, although {}; correct its data, and set qiao.safe-defaults=true or qiao.checked=true",
                    xid,
                    mismatch);
        } else if (hidden.isPresent()) {
            Hazard.HIDDEN_ERROR.report(xid, "it has committed, although " + hidden.get() + HIDDEN_ERROR_REMEDY);
        }
    }

    private static void throwIfRefused(String xid, Map<String, String> verdict) {
        String mismatch = verdict.get("qiao-mismatch");
        if (mismatch != null) {
            Hazard.REFUSED_COMMIT.count();
            boolean orphan = Hazard.ORPHAN_BRANCH.kind().equals(verdict.get("qiao-hazard"));
            throw new CommitRefusedException(xid, mismatch + (orphan ? ORPHAN_EXPLANATION : ""));
        }
        if (ROLLBACKS.contains(verdict.get("qiao-status"))) {
            throw new CommitRefusedException(xid, "an XA branch has failed, or somebody else has asked for that");
        }
    }

    private String cannotCheck() {
        return guarantee + " is set, but "
                + Coordinator.problem().orElse("the coordinator has not confirmed that it compares receipts");
    }

    @Override
    public GlobalStatus rollback(String xid) throws TransactionException {
        ManualRollback.leaving(xid);
        KeepAlives.silence(xid).ifPresent(cause -> LOG.warn("Transaction {} may have failed because {}", xid, cause));
        KeepAlives.stop(xid);
        GlobalStatus status = seata.rollback(xid);
        ManualRollback.rolledBack(xid);
        forget(xid);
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
