package io.github.qiaotx.spring.save;

import java.util.ArrayList;
import java.util.Collections;
import java.util.Comparator;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.TreeSet;
import java.util.stream.Collectors;

/**
 * The events of one table in one global transaction.
 *
 * <p>Reads are indexed by row only when the table is first written. By then Seata has loaded the table's keys, so a
 * query causes no further SQL, and tables that are only read cost little.
 */
final class TableEvents {
    private final List<Event> events = new ArrayList<>();
    private final Map<Long, List<Event>> byRow = new HashMap<>();

    /** The sets of columns by which reads without a primary key are indexed, and whether each is a unique key. */
    private final Map<List<String>, Boolean> otherKeys = new HashMap<>();

    /** The columns of the reads without a primary key. A write may fail to find these reads. */
    private final Set<String> withoutPrimaryKey = new HashSet<>();

    /** The number of events at the beginning of the list that are in the index. */
    private int indexed;

    private long nextSequence;

    void add(Event event) {
        event.sequence = nextSequence++;
        events.add(event);
    }

    int count() {
        return events.size();
    }

    /** Returns the columns that the events have read. */
    Set<String> columns() {
        return events.stream()
                .filter(Read.class::isInstance)
                .map(event -> ((Read) event).load)
                .distinct()
                .flatMap(load -> load.columns.stream())
                .collect(Collectors.toSet());
    }

    /** Drops the older half of the events, and returns the size of those events. */
    long dropOlderHalf() {
        List<Event> older = events.subList(0, (events.size() + 1) / 2);
        long size = older.stream().mapToLong(Event::size).sum();
        older.clear();
        byRow.clear();
        indexed = 0;
        return size;
    }

    /**
     * Returns the events of a row that a write has matched.
     *
     * @param row the identity of the primary key
     * @param known the fingerprints of the row's columns, as far as the write reveals them
     * @param equalities the write's equalities if it has matched only this row, and otherwise none
     */
    RowHistory history(TableKeys keys, long row, Map<String, Long> known, Map<String, Long> equalities) {
        for (; indexed < events.size(); indexed++) {
            Event event = events.get(indexed);
            long identity = event instanceof Change ? ((Change) event).row : identify((Read) event, keys);
            if (identity != Fingerprints.ABSENT) {
                byRow.computeIfAbsent(identity, unused -> new ArrayList<>(1)).add(event);
            }
        }
        List<Event> found = new ArrayList<>(byRow.getOrDefault(row, Collections.emptyList()));
        otherKeys.forEach((key, unique) -> {
            Map<String, Long> values = unique ? known : equalities;
            long identity = TableKeys.identity(key, column -> values.getOrDefault(column, Fingerprints.ABSENT));
            found.addAll(byRow.getOrDefault(identity, Collections.emptyList()));
        });
        found.sort(Comparator.comparingLong(event -> event.sequence));
        return new RowHistory(found);
    }

    /**
     * Returns the identity of a read's row: by its primary key, or else by a unique key. The only row of a result can
     * also be identified by the query's equalities, which a write with these equalities then finds.
     */
    private long identify(Read read, TableKeys keys) {
        long row = TableKeys.identity(keys.primary, read::known);
        if (row != Fingerprints.ABSENT) {
            return row;
        }
        withoutPrimaryKey.addAll(read.load.columns);
        for (List<String> key : keys.unique) {
            row = TableKeys.identity(key, read::known);
            if (row != Fingerprints.ABSENT) {
                otherKeys.put(key, true);
                return row;
            }
        }
        List<String> key = new ArrayList<>(new TreeSet<>(read.load.equalities.keySet()));
        row = read.load.rows == 1 ? TableKeys.identity(key, read.load.equalities::get) : Fingerprints.ABSENT;
        if (row != Fingerprints.ABSENT) {
            otherKeys.putIfAbsent(key, false);
        }
        return row;
    }

    /** Returns whether a query has returned the column without the primary key. Call {@link #history} first. */
    boolean wasReadWithoutKey(String column) {
        return withoutPrimaryKey.contains(column);
    }
}
