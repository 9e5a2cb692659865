package io.github.qiaotx.spring.lock;

import io.github.qiaotx.spring.call.Delays;
import io.github.qiaotx.spring.caller.Caller;
import io.github.qiaotx.spring.lock.LockQueue.Holder;
import io.github.qiaotx.spring.seata.RequestKeys;
import java.util.Collections;
import java.util.HashSet;
import java.util.Optional;
import java.util.Set;
import java.util.WeakHashMap;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicBoolean;
import org.apache.seata.core.context.GlobalLockConfigHolder;
import org.apache.seata.core.model.GlobalLockConfig;
import org.apache.seata.core.protocol.transaction.BranchRegisterRequest;
import org.apache.seata.rm.datasource.exec.LockConflictException;
import org.apache.seata.rm.datasource.exec.LockWaitTimeoutException;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/**
 * The place of one connection's local transaction in the queue: the rows that it has asked for, and those
 * that it has been granted. Only the thread that uses the connection calls it.
 *
 * <p>A wait that fails is no error, because the statement may not match the rows. The statement then runs, and Seata
 * polls for the locks as usual. But the polling, too, has to end before the caller gives up.
 */
final class Reservation {
    private static final Logger LOG = LoggerFactory.getLogger(Reservation.class);
    private static final AtomicBoolean WARNED = new AtomicBoolean();

    /** The rest of a line waits in the backlog for up to this many times {@code qiao.lock-wait}. */
    private static final int BACKLOG_FACTOR = 10;

    /** The reservations by which the current thread has asked for rows. Seata does not say which connection registers. */
    private static final ThreadLocal<Set<Reservation>> OF_THREAD =
            ThreadLocal.withInitial(() -> Collections.newSetFromMap(new WeakHashMap<>()));

    private final LockQueue queue;
    private final String resource;
    private final Set<String> requested = new HashSet<>();
    private final Set<String> granted = new HashSet<>();
    private String xid;

    /** The name under which the coordinator knows the reservation, or null if it has none. */
    private Holder holder;

    /** Whether a registration with the holder's name as its request key may have been stored. */
    private boolean requestKeyTaken;

    /** Whether the rest of the local transaction runs without queueing. */
    private boolean gaveUp;

    /** The value of {@link System#nanoTime} at which Seata has to stop polling, or null if it may poll as usual. */
    private Long pollingEnd;

    /** Whether Seata has met a lock conflict, and is about to run the statement again. */
    private boolean repeating;

    Reservation(LockQueue queue, String resource) {
        this.queue = queue;
        this.resource = resource;
    }

    /** Returns the current thread's reservation that has asked for one of the rows of a registration or a lock query. */
    static Optional<Reservation> of(BranchRegisterRequest request) {
        return OF_THREAD.get().stream()
                .filter(reservation -> reservation.concerns(request))
                .findAny();
    }

    private boolean concerns(BranchRegisterRequest request) {
        return !requested.isEmpty()
                && xid.equals(request.getXid())
                && resource.equals(request.getResourceId())
                && !Collections.disjoint(requested, LockKeys.split(request.getLockKey()));
    }

    /** Returns whether a statement of a transaction may queue now. If not, it runs exactly as without the starter. */
    boolean queues(String xid) {
        if (gaveUp || !queue.available() || failsFast()) {
            return false;
        }
        Caller caller = Delays.callerOf(xid);
        if (caller.forbidsQueueing() && !WARNED.getAndSet(true)) {
            LOG.warn(
                    "The lock queue is off for a call in transaction {}, because the time-out of its caller is unknown"
                            + " or has nearly passed. Set qiao.checked=true where the transaction begins, and give"
                            + " every caller the starter. Further such calls are not logged.",
                    xid);
        }
        return caller.timeToQueue() > 0;
    }

    boolean isEmpty() {
        return granted.isEmpty();
    }

    /**
     * Waits for rows, and returns whether they are granted. After a refusal the earlier rows are released too, so that
     * the others of a deadlock go on, and the database or the registration picks the victim.
     *
     * @param holdsLocks whether the local transaction has locks in the database
     */
    boolean add(String xid, Set<String> rows, boolean holdsLocks, RowWaiter waiter) throws Throwable {
        if (granted.containsAll(rows)) {
            return true;
        }
        if (holder == null) {
            this.xid = xid;
            holder = new Holder(xid, resource, RequestKeys.next(xid));
            OF_THREAD.get().add(this);
        }
        requested.addAll(rows);
        // The first try does not wait, so that the pool is left alone while nobody contends.
        if (queue.reserve(holder, rows, 0, holdsLocks) || await(rows, holdsLocks, waiter)) {
            granted.addAll(rows);
            return true;
        }
        giveUp();
        return false;
    }

    private boolean await(Set<String> rows, boolean holdsLocks, RowWaiter waiter) throws Throwable {
        if (!queue.isCalledBySeata()) {
            return false;
        }
        Caller caller = Delays.callerOf(xid);
        Holder waiting = holder;
        long start = System.nanoTime();
        WaitResult result = waiter.await(
                rows,
                Math.min(caller.timeToQueue(), BACKLOG_FACTOR * queue.maxWait()),
                limit -> queue.await(waiting, rows, Math.min(limit, caller.timeToQueue()), holdsLocks),
                () -> queue.release(waiting));
        Delays.recordSince(xid, start);
        if (result == WaitResult.CUT_SHORT) {
            limitPolling(0);
        } else if (result == WaitResult.REFUSED) {
            limitPolling(caller.timeToReply() / 2);
        }
        return result == WaitResult.GRANTED;
    }

    /** Returns whether the method's annotation has {@code lockRetryTimes = 0}. */
    private static boolean failsFast() {
        GlobalLockConfig annotation = GlobalLockConfigHolder.getCurrentGlobalLockConfig();
        return annotation != null && annotation.getLockRetryTimes() == 0;
    }

    private void limitPolling(long millis) {
        pollingEnd = System.nanoTime() + TimeUnit.MILLISECONDS.toNanos(millis);
    }

    /** Returns whether Seata has to stop polling, because the queue has used up its time. */
    boolean isOutOfTime() {
        return pollingEnd != null && System.nanoTime() - pollingEnd >= 0;
    }

    /** Records a lock conflict after which Seata runs the statement again. The repetitions do not queue. */
    void conflictRepeatsStatement() {
        repeating = true;
        gaveUp = true;
    }

    /** Precedes a locking query. It ends Seata's repetitions, if they are out of time, with Seata's own exception. */
    void checkRepetition() throws LockWaitTimeoutException {
        boolean stop = repeating && isOutOfTime();
        repeating = false;
        if (stop) {
            throw new LockWaitTimeoutException(
                    "Global lock wait timeout",
                    new LockConflictException("get global lock fail, xid:" + xid + ", lockKeys:"
                            + String.join(";", requested) + ", after a wait in Qiao's lock queue"));
        }
    }

    /**
     * Returns the holder's name as the request key of a branch, so that the registration ends the reservation. The key
     * is given out only once: the coordinator would answer a second branch with the id of the first, and lock nothing.
     */
    Optional<String> takeRequestKey() {
        if (holder == null || requestKeyTaken) {
            return Optional.empty();
        }
        requestKeyTaken = true;
        return Optional.of(holder.name);
    }

    /** Records that the registration has met a lock conflict, and so has stored nothing. */
    void returnRequestKey() {
        requestKeyTaken = false;
    }

    /** Records that the registration has succeeded. It has ended the reservation if it had the holder's name. */
    void registered() {
        if (requestKeyTaken) {
            holder = null;
        }
        release();
    }

    /** Releases all rows, and lets the rest of the local transaction run without queueing. */
    void giveUp() {
        release();
        gaveUp = true;
    }

    void release() {
        if (holder != null) {
            queue.release(holder);
        }
        holder = null;
        requestKeyTaken = false;
        granted.clear();
    }

    /** Follows a rollback, which may be Seata's between two runs of one autocommit statement. */
    void rolledBack() {
        if (repeating) {
            release();
        } else {
            end();
        }
    }

    /** Follows the end of the local transaction. */
    void end() {
        release();
        requested.clear();
        gaveUp = false;
        pollingEnd = null;
        repeating = false;
        OF_THREAD.get().remove(this);
    }
}
