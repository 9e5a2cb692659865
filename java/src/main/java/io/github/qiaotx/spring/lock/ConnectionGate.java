package io.github.qiaotx.spring.lock;

import io.github.qiaotx.spring.support.Lru;
import java.sql.Connection;
import java.sql.SQLException;
import java.util.ArrayList;
import java.util.Collections;
import java.util.IdentityHashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.Condition;
import java.util.concurrent.locks.Lock;
import java.util.concurrent.locks.ReentrantLock;
import java.util.function.BooleanSupplier;
import java.util.function.IntSupplier;
import java.util.function.LongSupplier;
import java.util.function.Supplier;
import java.util.stream.Collectors;

/**
 * Keeps statements that wait for rows from using up a connection pool. While no statement waits, it does nothing.
 *
 * <p>For example, in a pool of ten connections:
 *
 * <ul>
 *   <li>Five statements may keep their connections while they wait. Further statements return their connections to
 *       the pool first.
 *   <li>A statement whose local transaction has already read or written cannot return its connection. Up to nine
 *       statements may then wait with a connection. The tenth connection is kept for the row's holder, which needs it
 *       to continue or to roll back. New global transactions wait at the gate, in the order of their arrival.
 *   <li>If a new transaction has waited at the gate for a second, the pool is <em>rationed</em>: all but five waits
 *       for rows are cancelled. Rationing ends when a statement gets its rows, or when no statement waits any more.
 * </ul>
 */
final class ConnectionGate {
    /** How long the gate holds a transaction back before it rations the pool. */
    private static final long MAX_DELAY_MILLIS = 1000;

    private static final int REMEMBERED_ROWS = 10_000;

    /** A statement that keeps its connection while it waits. For a lookup of primary keys, the rows are empty. */
    private static final class Wait {
        final String xid;
        final Set<String> rows;
        final Runnable cancel;
        volatile boolean cutShort;

        Wait(String xid, Set<String> rows, Runnable cancel) {
            this.xid = xid;
            this.rows = rows;
            this.cancel = cancel;
        }
    }

    private final IntSupplier poolSize;
    private final LongSupplier maxDelay;
    private final Lock lock = new ReentrantLock();
    private final Condition changed = lock.newCondition();
    private final List<Thread> arrivals = new ArrayList<>();
    private final IdentityHashMap<Connection, String> xidByConnection = new IdentityHashMap<>();
    private final List<Wait> waits = new ArrayList<>();
    private final Map<String, String> xidByRow = new Lru<>(REMEMBERED_ROWS);
    private boolean rationed;

    ConnectionGate(IntSupplier poolSize) {
        this(poolSize, () -> MAX_DELAY_MILLIS);
    }

    /** Creates a gate with a custom delay, which lets tests decide when rationing begins. */
    ConnectionGate(IntSupplier poolSize, LongSupplier maxDelay) {
        this.poolSize = poolSize;
        this.maxDelay = maxDelay;
    }

    /**
     * Waits at the gate, and returns a pooled connection for a global transaction. Call {@link #leave} after closing
     * the connection.
     *
     * @param patienceMillis the longest time that the gate may hold the caller back. After that, only the pool can make
     *     the caller wait.
     */
    Connection enter(String xid, long patienceMillis, Action<Connection> checkout) throws Throwable {
        long now = System.nanoTime();
        long rationTime = now + TimeUnit.MILLISECONDS.toNanos(maxDelay.getAsLong());
        // Rationing frees connections quickly, so keep waiting after it begins. If all callers entered at that moment,
        // they would take the last connection.
        long deadline = now + TimeUnit.MILLISECONDS.toNanos(Math.min(patienceMillis, 2 * maxDelay.getAsLong()));
        change(() -> arrivals.add(Thread.currentThread()));
        try {
            while (true) {
                change(() -> awaitTurn(xid, rationTime, deadline));
                Connection connection = checkout.run();
                if (locked(() -> admit(xid, connection, deadline))) {
                    return connection;
                }
                connection.close(); // the gate has closed while the caller waited in the pool
            }
        } finally {
            change(() -> arrivals.remove(Thread.currentThread()));
        }
    }

    /**
     * Registers the new connection of a statement that has waited without a connection. The statement has already
     * passed the gate, so it does not wait again.
     */
    void reenter(String xid, Connection connection) {
        change(() -> xidByConnection.put(connection, xid));
    }

    void leave(Connection connection) {
        change(() -> xidByConnection.remove(connection));
    }

    /** Records which transaction got the rows. That transaction may pass the gate while others wait for its rows. */
    void granted(String xid, Set<String> rows) {
        change(() -> rows.forEach(row -> xidByRow.put(row, xid)));
    }

    /**
     * Runs a wait for rows during which the statement keeps its connection.
     *
     * @param cancel makes {@code reserve} return early, and must not block
     * @param canGiveBack whether the statement could wait without its connection
     * @return the result of the wait. It is empty, without any waiting, if the statement must first return its
     *     connection.
     */
    Optional<WaitResult> awaitRows(
            String xid, Set<String> rows, BooleanSupplier reserve, Runnable cancel, boolean canGiveBack) {
        Wait wait = new Wait(xid, rows, cancel);
        if (!locked(() -> mayWaitForRows(wait, canGiveBack) && start(wait))) {
            return canGiveBack
                    ? Optional.empty()
                    : Optional.of(wait.cutShort ? WaitResult.CUT_SHORT : WaitResult.REFUSED);
        }
        try {
            if (!reserve.getAsBoolean()) {
                return Optional.of(wait.cutShort ? WaitResult.CUT_SHORT : WaitResult.REFUSED);
            }
            change(() -> rationed = false);
            // A concurrent cancellation may have released the grant. That is harmless, because only the branch's
            // registration takes the locks.
            return Optional.of(WaitResult.GRANTED);
        } finally {
            change(() -> finish(wait));
        }
    }

    /**
     * Runs a lookup of primary keys, which needs a second connection. It returns an empty result immediately if no
     * connection could become free.
     */
    <T> Optional<T> awaitLookup(String xid, Supplier<T> lookup) {
        Wait wait = new Wait(xid, Collections.emptySet(), () -> {});
        if (!locked(() -> start(wait))) {
            return Optional.empty();
        }
        try {
            return Optional.of(lookup.get());
        } finally {
            change(() -> finish(wait));
        }
    }

    boolean hasWaiters() {
        return locked(() -> !waits.isEmpty());
    }

    // The methods from here to isAwaited require the lock.

    private boolean mayWaitForRows(Wait wait, boolean canGiveBack) {
        if (rowWaits().size() < half()) {
            return true;
        }
        // Rationing spares a statement whose rows no other statement wants, because it has not caused the shortage.
        wait.cutShort = rationed && waits.stream().anyMatch(other -> !Collections.disjoint(other.rows, wait.rows));
        return !canGiveBack && !wait.cutShort;
    }

    /** Adds a wait and returns true, unless waiters and the holders of their rows would then fill the pool. */
    private boolean start(Wait wait) {
        waits.add(wait);
        // A holder may keep its connection until it has rolled back, as with JPA's open-in-view.
        long pinned = xidByConnection.values().stream()
                .filter(xid -> isWaiting(xid) || isAwaited(xid))
                .count();
        if (pinned < size()) {
            return true;
        }
        waits.remove(wait);
        return false;
    }

    private void finish(Wait wait) {
        waits.remove(wait);
        rationed &= !rowWaits().isEmpty();
    }

    private void awaitTurn(String xid, long rationTime, long deadline) {
        try {
            if (rationTime - deadline < 0 && !awaitOpening(xid, rationTime)) {
                ration();
            }
            awaitOpening(xid, deadline);
        } catch (InterruptedException e) {
            Thread.currentThread().interrupt(); // the pool handles the interrupt
        }
    }

    /** Waits until the caller may enter. It returns false if the deadline passes first. */
    private boolean awaitOpening(String xid, long deadline) throws InterruptedException {
        while (!mayEnter(xid)) {
            if (changed.awaitNanos(deadline - System.nanoTime()) <= 0) {
                return false;
            }
        }
        return true;
    }

    /** Cancels the newest waits for rows, so that half of the pool is left for other transactions. */
    private void ration() {
        List<Wait> rowWaits = rowWaits();
        rationed = !rowWaits.isEmpty();
        for (Wait wait : rowWaits.subList(Math.min(half(), rowWaits.size()), rowWaits.size())) {
            wait.cutShort = true;
            wait.cancel.run();
        }
    }

    private boolean admit(String xid, Connection connection, long deadline) {
        xidByConnection.keySet().removeIf(ConnectionGate::isClosed);
        if (!mayEnter(xid) && deadline - System.nanoTime() > 0) {
            return false;
        }
        arrivals.remove(Thread.currentThread());
        xidByConnection.put(connection, xid);
        return true;
    }

    private boolean mayEnter(String xid) {
        return waits.isEmpty()
                || xidByConnection.size() + arrivals.indexOf(Thread.currentThread()) < size() - 1
                || xidByConnection.containsValue(xid) // it would hold its other connection while it waited
                || isAwaited(xid)
                || Thread.currentThread().isInterrupted();
    }

    private List<Wait> rowWaits() {
        return waits.stream().filter(wait -> !wait.rows.isEmpty()).collect(Collectors.toList());
    }

    private boolean isWaiting(String xid) {
        return waits.stream().anyMatch(wait -> wait.xid.equals(xid));
    }

    /** Returns whether a statement is waiting for a row that was last granted to this transaction. */
    private boolean isAwaited(String xid) {
        return waits.stream().flatMap(wait -> wait.rows.stream()).anyMatch(row -> xid.equals(xidByRow.get(row)));
    }

    int half() {
        return size() / 2;
    }

    /** Returns the size of the pool, or the largest int if it has no limit. Some pools use a negative size for that. */
    int size() {
        int size = poolSize.getAsInt();
        return size > 0 ? size : Integer.MAX_VALUE;
    }

    /**
     * Returns whether a connection is closed. It can be closed without the gate's knowledge, through {@code unwrap} or
     * by its pool.
     */
    private static boolean isClosed(Connection connection) {
        try {
            return connection.isClosed();
        } catch (SQLException e) {
            return true;
        }
    }

    private void change(Runnable change) {
        locked(() -> {
            change.run();
            return true;
        });
    }

    /** Runs an action under the lock, and then wakes the threads that wait at the gate. */
    private boolean locked(BooleanSupplier action) {
        lock.lock();
        try {
            return action.getAsBoolean();
        } finally {
            changed.signalAll();
            lock.unlock();
        }
    }
}
