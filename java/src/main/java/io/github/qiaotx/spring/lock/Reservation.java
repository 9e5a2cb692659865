package io.github.qiaotx.spring.lock;

import io.github.qiaotx.spring.lock.LockQueue.Holder;
import io.github.qiaotx.spring.seata.RequestKeys;
import java.time.Duration;
import java.util.HashSet;
import java.util.Set;

/** The rows for which a connection's local transaction has its turn. */
final class Reservation {
    /** The default of the Go SDK's LockWait. Callers that waited longer would make those of Go fail. */
    static final Duration WAIT = Duration.ofSeconds(3);

    private final LockQueue queue;
    private final ConnectionGate gate;
    private final Set<String> granted = new HashSet<>();
    private Holder holder;
    private boolean gaveUp;

    Reservation(LockQueue queue, ConnectionGate gate) {
        this.queue = queue;
        this.gate = gate;
    }

    boolean queues() {
        return !gaveUp && queue.available();
    }

    boolean isEmpty() {
        return granted.isEmpty();
    }

    /**
     * Waits for rows. A refusal is no error, since the statement may not match them. It gives up the earlier rows, so
     * that the others of a deadlock go on, and the database or the registration picks the victim.
     */
    void add(String xid, String resource, Set<String> rows, boolean holdsLocks) {
        if (granted.containsAll(rows)) {
            return;
        }
        if (holder == null) {
            holder = new Holder(xid, resource, RequestKeys.next());
        }
        // The first try keeps the gate open while nobody contends.
        if (queue.reserve(holder, rows, Duration.ZERO, holdsLocks) || await(rows, holdsLocks)) {
            granted.addAll(rows);
            gate.granted(xid, rows);
        } else {
            giveUp();
        }
    }

    /** Releases all rows, and lets the rest of the local transaction run without queueing. */
    void giveUp() {
        release();
        gaveUp = true;
    }

    private boolean await(Set<String> rows, boolean holdsLocks) {
        return gate.whileWaiting(holder.xid(), rows, () -> queue.reserve(holder, rows, WAIT, holdsLocks))
                .orElse(false);
    }

    void release() {
        if (holder != null) {
            queue.release(holder);
        }
        reset();
    }

    /** Runs a call that ends the local transaction, whatever its outcome. */
    Object endWith(Action<Object> ending) throws Throwable {
        try {
            return holder == null ? ending.run() : queue.finish(holder, ending);
        } finally {
            reset();
        }
    }

    private void reset() {
        holder = null;
        granted.clear();
        gaveUp = false;
    }
}
