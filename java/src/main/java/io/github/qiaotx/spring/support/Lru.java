package io.github.qiaotx.spring.support;

import java.util.LinkedHashMap;
import java.util.Map;

/** A map of limited size, which drops the least recently used entry. It is not thread-safe. */
public final class Lru<K, V> extends LinkedHashMap<K, V> {
    private static final long serialVersionUID = 1L;

    private final int capacity;

    public Lru(int capacity) {
        super(16, 0.75f, true);
        this.capacity = capacity;
    }

    @Override
    protected boolean removeEldestEntry(Map.Entry<K, V> eldest) {
        return size() > capacity;
    }
}
