package io.github.qiaotx.spring.lock;

import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.Condition;
import java.util.concurrent.locks.Lock;
import java.util.concurrent.locks.ReentrantLock;

/**
 * A local queue in front of the coordinator's lock queue. Statements of one pool that wait for the same rows form a
 * <em>line</em>, and only the first few of each line are in the coordinator's queue. The other statements wait here,
 * without connections, for as long as the line keeps moving.
 *
 * <p>If a whole burst of statements queued at the coordinator, the last of them would time out, and so would the
 * statements of other services behind them.
 */
final class Backlog {
    private final Lock lock = new ReentrantLock();
    private final Map<Set<String>, List<Place>> lines = new HashMap<>();

    /** A statement's place in the line for its rows. */
    final class Place {
        private final Set<String> rows;
        private final List<Place> line;
        private final Condition moved = lock.newCondition();

        /** The time at which the statement joined the line, or at which a statement ahead of it last got the rows. */
        private long lastProgress = System.nanoTime();

        private Place(Set<String> rows, List<Place> line) {
            this.rows = rows;
            this.line = line;
        }

        /** Returns the number of statements ahead of this statement. */
        int position() {
            lock.lock();
            try {
                return line.indexOf(this);
            } finally {
                lock.unlock();
            }
        }

        /**
         * Waits until the statement is near enough to the front of its line to enter the coordinator's queue.
         *
         * @param front how many statements may be in the coordinator's queue
         * @param maxStall how long the line may stand still, in milliseconds
         * @param limit how long this method may wait in total, in milliseconds
         * @return how many milliseconds the statement may then wait at the coordinator, or 0 if its time is up
         */
        long awaitFront(int front, long maxStall, long limit) {
            long end = System.nanoTime() + TimeUnit.MILLISECONDS.toNanos(limit);
            lock.lock();
            try {
                while (true) {
                    long stallLeft = lastProgress + TimeUnit.MILLISECONDS.toNanos(maxStall) - System.nanoTime();
                    long left = Math.min(stallLeft, end - System.nanoTime());
                    if (left <= 0) {
                        return 0;
                    }
                    if (line.indexOf(this) < front) {
                        return TimeUnit.NANOSECONDS.toMillis(stallLeft);
                    }
                    moved.awaitNanos(left);
                }
            } catch (InterruptedException e) {
                Thread.currentThread().interrupt();
                return 0;
            } finally {
                lock.unlock();
            }
        }

        /** Leaves the line. That counts as progress for the other statements only if the rows were granted. */
        void leave(boolean granted) {
            lock.lock();
            try {
                line.remove(this);
                if (line.isEmpty()) {
                    lines.remove(rows);
                }
                for (Place other : line) {
                    other.lastProgress = granted ? System.nanoTime() : other.lastProgress;
                    other.moved.signal();
                }
            } finally {
                lock.unlock();
            }
        }
    }

    Place join(Set<String> rows) {
        lock.lock();
        try {
            Place place = new Place(rows, lines.computeIfAbsent(rows, unused -> new ArrayList<>()));
            place.line.add(place);
            return place;
        } finally {
            lock.unlock();
        }
    }
}
