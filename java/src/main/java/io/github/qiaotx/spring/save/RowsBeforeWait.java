package io.github.qiaotx.spring.save;

import io.github.qiaotx.spring.caller.Caller;
import io.github.qiaotx.spring.lock.WaitPolicy.Conflict;
import java.util.Collections;
import java.util.HashMap;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.TimeUnit;

/**
 * The state of locked rows at the beginning of a wait for them. It stands in for a load that this process has not seen.
 *
 * <p>Another process may have read a column before or after the holder's write. Both give the same value if the holder
 * has not changed that column. If the column still has this value after the wait, the wait has made no save stale.
 */
final class RowsBeforeWait {
    /** Nothing is known of the rows. */
    static final RowsBeforeWait UNKNOWN = new RowsBeforeWait(null, Collections.emptyMap());

    /** The columns that the holder has changed, or null if they are unknown. */
    private final Set<String> undecided;

    private final Map<Long, Image.Row> rows;
    private final long start = System.nanoTime();

    RowsBeforeWait(Set<String> undecided, Map<Long, Image.Row> rows) {
        this.undecided = undecided;
        this.rows = rows;
    }

    static RowsBeforeWait of(Conflict conflict, String table, TableKeys keys, Fingerprints fingerprints) {
        if (conflict.holder() == null) {
            return UNKNOWN;
        }
        return conflict.inspect((connection, result) -> {
                    Image image = new Image(keys, fingerprints);
                    Map<Long, Image.Row> rows = new HashMap<>();
                    while (result.next()) {
                        Image.Row row = image.add(result);
                        rows.put(row.identity, row);
                    }
                    Optional<Set<String>> undecided = UndoRecords.changedColumns(connection, conflict.holder(), table);
                    return new RowsBeforeWait(undecided.orElse(null), rows);
                })
                .orElse(UNKNOWN);
    }

    /** Returns whether the holder is known to have left a column alone. */
    boolean isDecided(String column) {
        return undecided != null && !undecided.contains(column);
    }

    /**
     * Returns whether a column has kept its value through the wait. If the holder may have changed it, the holder has
     * then committed. Seata alone accepts that too, but only within the time for which it polls.
     */
    boolean isUnchanged(Image.Row now, String column) {
        Image.Row before = rows.get(now.identity);
        boolean brief = System.nanoTime() - start < TimeUnit.MILLISECONDS.toNanos(Caller.SEATA_POLLING);
        return (isDecided(column) || brief)
                && before != null
                && now.values.get(column).equals(before.values.get(column));
    }
}
