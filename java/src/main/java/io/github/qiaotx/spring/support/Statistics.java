package io.github.qiaotx.spring.support;

import java.util.concurrent.atomic.LongAdder;

/** The process-wide counts behind the starter's meters. They are kept whether or not Micrometer is present. */
public final class Statistics {
    public static final LongAdder COMMITTED = new LongAdder();
    public static final LongAdder REFUSED_COMMITS = new LongAdder();

    /** The number of statements that are waiting for rows now. */
    public static final LongAdder WAITING = new LongAdder();

    public static final Durations GRANTED_WAITS = new Durations();
    public static final Durations REFUSED_WAITS = new Durations();

    /** The number and the total duration of events of one kind. */
    public static final class Durations {
        private final LongAdder count = new LongAdder();
        private final LongAdder millis = new LongAdder();

        public void add(long durationMillis) {
            count.increment();
            millis.add(durationMillis);
        }

        public long count() {
            return count.sum();
        }

        public double totalMillis() {
            return millis.doubleValue();
        }
    }

    private Statistics() {}
}
