package io.github.qiaotx.spring.lock;

import java.sql.Connection;
import java.sql.SQLException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.IdentityHashMap;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.locks.Condition;
import java.util.concurrent.locks.Lock;
import java.util.concurrent.locks.ReentrantLock;
import java.util.function.IntSupplier;
import java.util.function.Supplier;

/**
 * Keeps one connection of a pool from global transactions while statements wait. Each waiter has a connection, and the
 * holder of its row needs one to go on or to roll back. While nobody waits, the gate is open.
 */
final class ConnectionGate {
    /** Hikari's default time-out. After it the pool alone decides. */
    private static final Duration MAX_DELAY = Duration.ofSeconds(30);

    private static final int REMEMBERED_ROWS = 10_000;

    private record Wait(String xid, Set<String> rows) {}

    private final IntSupplier poolSize;
    private final Lock lock = new ReentrantLock();
    private final Condition changed = lock.newCondition();
    private final List<Thread> arrivals = new ArrayList<>();
    private final IdentityHashMap<Connection, String> xidByConnection = new IdentityHashMap<>();
    private final List<Wait> waits = new ArrayList<>();
    private final Map<String, String> xidByRow = new LinkedHashMap<>(16, 0.75f, true) {
        @Override
        protected boolean removeEldestEntry(Map.Entry<String, String> eldest) {
            return size() > REMEMBERED_ROWS;
        }
    };

    ConnectionGate(IntSupplier poolSize) {
        this.poolSize = poolSize;
    }

    /** Returns a connection for a global transaction, in the order of arrival. {@link #leave} follows its close. */
    Connection enter(String xid, Action<Connection> checkout) throws Throwable {
        long deadline = System.nanoTime() + MAX_DELAY.toNanos();
        change(() -> arrivals.add(Thread.currentThread()));
        try {
            while (true) {
                awaitTurn(xid, deadline);
                Connection connection = checkout.run();
                if (admit(xid, connection, deadline)) {
                    return connection;
                }
                connection.close(); // the gate has closed while the caller waited in the pool
            }
        } finally {
            change(() -> arrivals.remove(Thread.currentThread()));
        }
    }

    void leave(Connection connection) {
        change(() -> xidByConnection.remove(connection));
    }

    /** Notes the holder of rows, who passes the gate while others wait for them. */
    void granted(String xid, Set<String> rows) {
        change(() -> rows.forEach(row -> xidByRow.put(row, xid)));
    }

    /** Runs a wait with the gate closed. It returns nothing, at once, if that would leave no connection. */
    <T> Optional<T> whileWaiting(String xid, Set<String> rows, Supplier<T> waiting) {
        Wait wait = new Wait(xid, rows);
        if (!start(wait)) {
            return Optional.empty();
        }
        try {
            return Optional.of(waiting.get());
        } finally {
            change(() -> waits.remove(wait));
        }
    }

    private boolean start(Wait wait) {
        lock.lock();
        try {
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
        } finally {
            lock.unlock();
        }
    }

    private void awaitTurn(String xid, long deadline) {
        lock.lock();
        try {
            while (!mayEnter(xid, deadline)) {
                changed.awaitNanos(deadline - System.nanoTime());
            }
        } catch (InterruptedException e) {
            Thread.currentThread().interrupt(); // the pool reacts to it
        } finally {
            lock.unlock();
        }
    }

    private boolean admit(String xid, Connection connection, long deadline) {
        lock.lock();
        try {
            xidByConnection.keySet().removeIf(ConnectionGate::isClosed);
            if (!mayEnter(xid, deadline)) {
                return false;
            }
            arrivals.remove(Thread.currentThread());
            xidByConnection.put(connection, xid);
            return true;
        } finally {
            lock.unlock();
        }
    }

    private boolean mayEnter(String xid, long deadline) {
        return waits.isEmpty()
                || xidByConnection.size() + arrivals.indexOf(Thread.currentThread()) < size() - 1
                || xidByConnection.containsValue(xid) // it would keep that connection meanwhile
                || isAwaited(xid)
                || deadline - System.nanoTime() <= 0
                || Thread.currentThread().isInterrupted();
    }

    private boolean isWaiting(String xid) {
        return waits.stream().anyMatch(wait -> wait.xid().equals(xid));
    }

    private boolean isAwaited(String xid) {
        return waits.stream().flatMap(wait -> wait.rows().stream()).anyMatch(row -> xid.equals(xidByRow.get(row)));
    }

    /** Some pools take a negative size for no limit. */
    private int size() {
        int size = poolSize.getAsInt();
        return size > 0 ? size : Integer.MAX_VALUE;
    }

    /** A connection may be closed unseen, through {@code unwrap} or by its pool. */
    private static boolean isClosed(Connection connection) {
        try {
            return connection.isClosed();
        } catch (SQLException e) {
            return true;
        }
    }

    private void change(Runnable change) {
        lock.lock();
        try {
            change.run();
            changed.signalAll();
        } finally {
            lock.unlock();
        }
    }
}
