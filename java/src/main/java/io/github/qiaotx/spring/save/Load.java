package io.github.qiaotx.spring.save;

import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.Map;

/** One execution of a query, as far as it concerns one of its tables. Each of its rows becomes a {@link Read}. */
final class Load {
    final String sql;
    final boolean locking;

    /** The fingerprints of the values that the query's condition fixes, by column. */
    final Map<String, Long> equalities;

    /** The table's columns in the result. */
    final List<String> columns = new ArrayList<>();

    /** The identity under which the query learns to take turns, or null if it never does. */
    final Turns.Key turn;

    /** The number of rows that the result has returned so far. */
    volatile int rows;

    Load(String sql, boolean locking, Map<String, Long> equalities, Turns.Key turn) {
        this.sql = sql;
        this.locking = locking;
        this.equalities = equalities.isEmpty() ? Collections.emptyMap() : equalities;
        this.turn = turn;
    }

    /** Counts a row. Only the thread that reads the result may call it. */
    @SuppressWarnings("NonAtomicVolatileUpdate")
    void addRow() {
        rows++;
    }

    /** Estimates the memory in bytes. */
    int size() {
        return 200 + 2 * sql.length() + 60 * columns.size() + 80 * equalities.size();
    }
}
