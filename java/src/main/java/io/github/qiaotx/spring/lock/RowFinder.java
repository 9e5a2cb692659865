package io.github.qiaotx.spring.lock;

import java.sql.Connection;
import java.sql.PreparedStatement;
import java.sql.ResultSet;
import java.sql.SQLException;
import java.sql.Types;
import java.util.List;
import java.util.Locale;
import java.util.Optional;
import java.util.Set;
import java.util.StringJoiner;
import java.util.TreeSet;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import org.apache.seata.rm.datasource.ConnectionProxy;
import org.apache.seata.rm.datasource.DataSourceProxy;
import org.apache.seata.rm.datasource.sql.struct.TableMetaCacheFactory;
import org.apache.seata.rm.datasource.sql.struct.TableRecords;
import org.apache.seata.sqlparser.struct.Null;
import org.apache.seata.sqlparser.struct.TableMeta;
import org.springframework.util.ConcurrentLruCache;

/** Works out the rows that a statement of one data source is about to lock. */
final class RowFinder {
    private static final Set<Integer> INTEGERS = Set.of(Types.TINYINT, Types.SMALLINT, Types.INTEGER, Types.BIGINT);
    /** A statement with more rows would stand in too many lines to ever have its turn. */
    private static final int MAX_ROWS = 1000;

    private static final int LOOKUP_SECONDS = 1;

    private record Text(String sql, String dbType) {}

    private final ConcurrentLruCache<Text, List<LockingStatement>> parsed =
            new ConcurrentLruCache<>(512, text -> LockingStatement.parse(text.sql(), text.dbType()));
    private final ConnectionGate gate;

    RowFinder(ConnectionGate gate) {
        this.gate = gate;
    }

    List<LockingStatement> parse(String sql, String dbType) {
        return LockingStatement.mayLock(sql) ? parsed.get(new Text(sql, dbType)) : List.of();
    }

    /** Returns the rows, or none if they are unknown. */
    Set<String> find(ConnectionProxy connection, String xid, LockingStatement statement, List<List<Object>> batch) {
        DataSourceProxy source = connection.getDataSourceProxy();
        TableMeta table = TableMetaCacheFactory.getTableMetaCache(source.getDbType())
                .getTableMeta(connection.getTargetConnection(), statement.table(), source.getResourceId());
        Set<String> rows = named(table, statement, batch);
        if (rows.isEmpty() && statement.isRepeatable()) {
            rows = gate.whileWaiting(xid, Set.of(), () -> briefly(() -> lookUp(source, table, statement, batch)))
                    .orElse(rows);
        }
        return rows.size() <= MAX_ROWS ? rows : Set.of();
    }

    /** Takes integer keys from the condition. The database may spell other types differently, as by a collation. */
    static Set<String> named(TableMeta table, LockingStatement statement, List<List<Object>> batch) {
        Set<String> rows = new TreeSet<>();
        for (List<Object> values : batch) {
            StringJoiner row = new StringJoiner("_", table.getTableName() + ":", "");
            for (String column : table.getPrimaryKeyOnlyName()) {
                Optional<String> value = Optional.ofNullable(
                                statement.equalities().get(column.toLowerCase(Locale.ROOT)))
                        .flatMap(operand -> operand.integer(values));
                if (value.isEmpty()
                        || !INTEGERS.contains(table.getColumnMeta(column).getDataType())) {
                    return Set.of();
                }
                row.add(value.get());
            }
            rows.add(row.toString());
        }
        return rows;
    }

    /**
     * Reads the keys on a side connection. On the statement's own, the query could begin the snapshot of REPEATABLE
     * READ before the wait, and its failure would abort a transaction of PostgreSQL.
     */
    private static Set<String> lookUp(
            DataSourceProxy source, TableMeta table, LockingStatement statement, List<List<Object>> batch)
            throws SQLException {
        String sql = statement.query(table.getEscapePkNameList(source.getDbType()), batch.size());
        List<Object> values = batch.stream().flatMap(List::stream).toList();
        try (Connection side = source.getPlainConnection();
                PreparedStatement query = side.prepareStatement(sql)) {
            for (int i = 0; i < values.size(); i++) {
                query.setObject(i + 1, values.get(i) instanceof Null ? null : values.get(i));
            }
            query.setQueryTimeout(LOOKUP_SECONDS);
            try (ResultSet keys = query.executeQuery()) {
                return LockKeys.of(TableRecords.buildRecords(table, keys));
            }
        }
    }

    /** The pool may have no connection until the statement's own transaction ends, and takes no time-out per call. */
    private static Set<String> briefly(Callable<Set<String>> lookup) {
        Future<Set<String>> rows = Background.THREADS.submit(lookup);
        try {
            return rows.get(LOOKUP_SECONDS, TimeUnit.SECONDS);
        } catch (InterruptedException e) {
            Thread.currentThread().interrupt();
            return Set.of();
        } catch (ExecutionException | TimeoutException e) {
            throw new IllegalStateException("the rows could not be looked up", e);
        } finally {
            rows.cancel(true);
        }
    }
}
