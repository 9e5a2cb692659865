package io.github.qiaotx.spring.save;

/** The values that the application has fetched from one row of a result. */
final class Read extends Event {
    final Load load;

    /** The fingerprint for each of the load's columns. The array fills as the application fetches them. */
    final long[] values;

    /** The row's number in the result, counted from 1. */
    private final int number;

    Read(Load load, Object attempt) {
        super(attempt);
        this.load = load;
        this.values = new long[load.columns.size()];
        this.number = load.rows;
    }

    /** Returns the fingerprint of a column, or {@link Fingerprints#ABSENT} if the application has not fetched it. */
    long fetched(String column) {
        for (int i = 0; i < values.length; i++) {
            if (values[i] != Fingerprints.ABSENT && load.columns.get(i).equals(column)) {
                return values[i];
            }
        }
        return Fingerprints.ABSENT;
    }

    /** Like {@link #fetched}, but also knows the values that the query's condition fixes. */
    long known(String column) {
        long value = fetched(column);
        return value != Fingerprints.ABSENT ? value : load.equalities.getOrDefault(column, Fingerprints.ABSENT);
    }

    @Override
    int size() {
        return 160 + 8 * values.length + (number == 1 ? load.size() : 0);
    }
}
