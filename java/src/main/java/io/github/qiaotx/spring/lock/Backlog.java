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
 * Lines up the statements of one pool that wait for the same rows, so that only the first few are in the coordinator's
 * queue. If a whole burst queued there, the last of it would run out of time, and so would every other service's
 * statement behind it. The rest of the line waits here without connections, for as long as the line moves.
 */
final class Backlog {
    private final Lock lock = new ReentrantLock();
    private final Map<Set<String>, List<Place>> lines = new HashMap<>();

    /** A statement's place in the line for its rows. */
    final class Place {
        private final Set<String> rows;
        private final List<Place> line;
        private final Condition moved = lock.newCondition();

        /** When the statement has joined the line, or one ahead of it has last got the rows. */
        private long lastProgress = System.nanoTime();

        private Place(Set<String> rows, List<Place> line) {
            this.rows = rows;
            this.line = line;
        }

        /** Returns how many statements are ahead of this one. */
        int position() {
            lock.lock();
            try {
                return line.indexOf(this);
            } finally {
                lock.unlock();
            }
        }

        /**
         * Waits until the statement is among the first of its line.
         *
         * @param front how many statements may be in the coordinator's queue
         * @param maxStall how long the line may stand still, in milliseconds
         * @param limit how long the wait here may last in all, in milliseconds
         * @return how long the statement may then wait at the coordinator, or 0 if its time is up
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

        /** Leaves the line. It counts as moving only if the rows were granted. */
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
