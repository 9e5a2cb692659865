package io.github.qiaotx.spring.save;

import java.util.BitSet;
import java.util.stream.IntStream;

/**
 * The columns of which a transaction's reads have been dropped. It is a Bloom filter, so its size is fixed, and it
 * rarely has a column that was never added. With 40 columns that happens to one in 700.
 */
final class Forgotten {
    private static final int BITS = 1024;

    /** Stands for the column in the entry of a table as a whole. */
    static final String ANY_COLUMN = "";

    private final BitSet bits = new BitSet(BITS);

    void add(String table, Iterable<String> columns) {
        positions(table, ANY_COLUMN).forEach(bits::set);
        columns.forEach(column -> positions(table, column).forEach(bits::set));
    }

    boolean has(String table, String column) {
        return positions(table, column).allMatch(bits::get);
    }

    private static IntStream positions(String table, String column) {
        long hash = Fingerprints.append(table.hashCode(), column.hashCode());
        return IntStream.of(10, 30, 50).map(shift -> (int) ((hash >>> shift) % BITS));
    }
}
