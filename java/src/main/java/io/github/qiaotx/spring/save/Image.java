package io.github.qiaotx.spring.save;

import io.github.qiaotx.spring.sql.Names;
import io.github.qiaotx.spring.support.Proxies;
import java.sql.ResultSet;
import java.sql.ResultSetMetaData;
import java.sql.SQLException;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.StringJoiner;
import java.util.function.Consumer;

/** Collects the fingerprints of a table's rows, from a result that has their primary key. */
final class Image {
    static final class Row {
        /** The fingerprint of each column. */
        final Map<String, Long> values = new HashMap<>();

        /** The {@link TableKeys#identity} of the primary key. */
        long identity;

        String lockKey;
    }

    final TableKeys keys;
    final List<Row> rows = new ArrayList<>();

    private final Fingerprints fingerprints;
    private final List<String> columns = new ArrayList<>();
    private boolean hasRow;

    Image(TableKeys keys, Fingerprints fingerprints) {
        this.keys = keys;
        this.fingerprints = fingerprints;
    }

    /** Returns a result that collects each row when Seata has read it and moves on, and then tells a listener. */
    Object watch(Object result, Consumer<Row> listener) {
        if (!(result instanceof ResultSet)) {
            return result;
        }
        return Proxies.create(ResultSet.class, (self, method, arguments) -> {
            if (!method.getName().equals("next")) {
                return Proxies.call(result, method, arguments);
            }
            if (hasRow) {
                listener.accept(add((ResultSet) result));
            }
            hasRow = ((ResultSet) result).next();
            return hasRow;
        });
    }

    /** Collects the current row of a result. */
    Row add(ResultSet result) throws SQLException {
        if (columns.isEmpty()) {
            ResultSetMetaData description = result.getMetaData();
            for (int i = 1; i <= description.getColumnCount(); i++) {
                columns.add(Names.normalize(description.getColumnName(i)));
            }
        }
        Row row = new Row();
        for (int i = 0; i < columns.size(); i++) {
            row.values.put(columns.get(i), fingerprints.ofColumn(result, i + 1));
        }
        row.identity = TableKeys.identity(keys.primary, column -> row.values.getOrDefault(column, Fingerprints.ABSENT));
        StringJoiner lockKey = new StringJoiner("_", keys.name + ":", "");
        for (String column : keys.primary) {
            lockKey.add(columns.contains(column) ? String.valueOf(result.getObject(columns.indexOf(column) + 1)) : "");
        }
        row.lockKey = lockKey.toString();
        rows.add(row);
        return row;
    }
}
