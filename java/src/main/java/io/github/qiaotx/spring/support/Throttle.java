package io.github.qiaotx.spring.support;

import java.util.Map;
import java.util.concurrent.TimeUnit;

/** Limits a warning about a fault in the application's code, which every request repeats, to once a minute. */
public final class Throttle {
    private static final long INTERVAL_NANOS = TimeUnit.MINUTES.toNanos(1);

    private final Map<String, Long> lastByKey = new Lru<>(1000);

    /** Returns true unless it has done so for the same key within the last minute. */
    public synchronized boolean allows(String key) {
        long now = System.nanoTime();
        Long last = lastByKey.get(key);
        if (last != null && now - last < INTERVAL_NANOS) {
            return false;
        }
        lastByKey.put(key, now);
        return true;
    }
}
