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

    Image(TableKeys keys, Fingerprints fingerprints) {
        this.keys = keys;
        this.fingerprints = fingerprints;
    }

    /** Returns a result that collects each row when its user moves to it, and then tells a listener. */
    ResultSet watch(ResultSet result, Consumer<Row> listener) {
        return Proxies.create(ResultSet.class, (self, method, arguments) -> {
            Object value = Proxies.call(result, method, arguments);
            if (method.getName().equals("next") && (boolean) value) {
                listener.accept(add(result));
            }
            return value;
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
            row.values.put(columns.get(i), fingerprints.ofImageColumn(result, i + 1));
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
