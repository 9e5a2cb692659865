package io.github.qiaotx.spring.save;

import java.util.Collections;
import java.util.Map;

/** The transaction's own write to a row that it has read. A refused write is a change of no column. */
final class Change extends Event {
    /** The fingerprint of the row's primary key. */
    final long row;

    /** Seata's images of the row. The after image is null until it is known, and after a delete. */
    final Map<String, Long> before;

    volatile Map<String, Long> after;

    /** Whether the local transaction has rolled the change back. */
    volatile boolean undone;

    Change(long row, Map<String, Long> before, Object attempt) {
        super(attempt);
        this.row = row;
        this.before = before;
    }

    /** Returns the event of a refused write. Like any change, it lets the application load the row again. */
    static Change refused(long row) {
        Change change = new Change(row, Collections.emptyMap(), null);
        change.after = change.before;
        return change;
    }

    @Override
    int size() {
        return 300 + 130 * before.size();
    }
}
