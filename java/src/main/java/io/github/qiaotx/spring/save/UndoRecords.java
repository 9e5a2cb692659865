package io.github.qiaotx.spring.save;

import io.github.qiaotx.spring.seata.UndoTable;
import io.github.qiaotx.spring.sql.Names;
import java.sql.Connection;
import java.sql.PreparedStatement;
import java.sql.ResultSet;
import java.sql.SQLException;
import java.util.ArrayList;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.Set;
import org.apache.seata.common.util.CollectionUtils;
import org.apache.seata.core.compressor.CompressorFactory;
import org.apache.seata.core.compressor.CompressorType;
import org.apache.seata.rm.datasource.sql.struct.Field;
import org.apache.seata.rm.datasource.sql.struct.Row;
import org.apache.seata.rm.datasource.undo.SQLUndoLog;
import org.apache.seata.rm.datasource.undo.UndoLogParserFactory;
import org.apache.seata.sqlparser.SQLType;

/** Reads the undo records of another transaction, to learn which columns it has changed. */
final class UndoRecords {
    private UndoRecords() {}

    /**
     * Returns the columns of a table whose values a transaction has changed. The result is empty if they are unknown:
     * if it has not written to the table yet, or has inserted or deleted rows.
     */
    static Optional<Set<String>> changedColumns(Connection connection, String xid, String table) throws SQLException {
        Set<String> changed = new HashSet<>();
        boolean found = false;
        for (SQLUndoLog entry : read(connection, xid)) {
            if (!withoutSchema(Names.normalize(entry.getTableName())).equals(withoutSchema(table))) {
                continue;
            }
            if (entry.getSqlType() != SQLType.UPDATE) {
                return Optional.empty();
            }
            found = true;
            List<Row> before = entry.getBeforeImage().getRows();
            List<Row> after = entry.getAfterImage().getRows();
            for (int i = 0; i < before.size(); i++) { // rows in another order only add columns
                addDifferences(before.get(i), after.get(i), changed);
            }
        }
        return found ? Optional.of(changed) : Optional.empty();
    }

    /** Drops the schema, which the Go SDK always names on PostgreSQL. */
    private static String withoutSchema(String table) {
        return table.substring(table.lastIndexOf('.') + 1);
    }

    /** Compares the columns of the before image, from which the Go SDK has dropped the unchanged ones. */
    private static void addDifferences(Row before, Row after, Set<String> changed) {
        for (Field old : before.getFields()) {
            if (after.getFields().stream()
                    .noneMatch(field -> field.getName().equals(old.getName())
                            && Objects.deepEquals(field.getValue(), old.getValue()))) {
                changed.add(Names.normalize(old.getName()));
            }
        }
    }

    private static List<SQLUndoLog> read(Connection connection, String xid) throws SQLException {
        List<SQLUndoLog> entries = new ArrayList<>();
        String sql = "SELECT context, rollback_info FROM " + UndoTable.name() + " WHERE xid = ? AND log_status = 0";
        try (PreparedStatement query = connection.prepareStatement(sql)) {
            query.setString(1, xid);
            try (ResultSet records = query.executeQuery()) {
                while (records.next()) {
                    entries.addAll(decode(CollectionUtils.decodeMap(records.getString(1)), records.getBytes(2)));
                }
            }
        }
        return entries;
    }

    private static List<SQLUndoLog> decode(Map<String, String> context, byte[] record) {
        CompressorType compressor = CompressorType.getByName(context.getOrDefault("compressorType", "NONE"));
        byte[] plain = CompressorFactory.getCompressor(compressor.getCode()).decompress(record);
        String serializer = context.getOrDefault("serializer", "jackson");
        // The Go SDK's own serializers extend Jackson's format, in ways that matter only to a rollback.
        return UndoLogParserFactory.getInstance(serializer.startsWith("qiao") ? "jackson" : serializer)
                .decode(plain)
                .getSqlUndoLogs();
    }
}
