package io.github.qiaotx.spring.save;

import java.util.List;
import java.util.Map;

/** Builds the events of a table with the primary key id and the column n. */
final class Events {
    static final TableKeys KEYS = new TableKeys("stock", List.of("id"), List.of());

    private Events() {}

    static Load load(int rows, boolean locking) {
        Load load = new Load("SELECT id, n FROM stock", locking, Map.of(), null);
        load.columns.addAll(List.of("id", "n"));
        load.rows = rows;
        return load;
    }

    static Read read(Load load, Object attempt, long id, long n) {
        Read read = new Read(load, attempt);
        read.values[0] = Fingerprints.of(id);
        read.values[1] = Fingerprints.of(n);
        return read;
    }

    static Change change(Object attempt, long before, long after) {
        Change change = new Change(KEYS.identityOf("stock:1"), Map.of("n", Fingerprints.of(before)), attempt);
        change.after = Map.of("n", Fingerprints.of(after));
        return change;
    }
}
