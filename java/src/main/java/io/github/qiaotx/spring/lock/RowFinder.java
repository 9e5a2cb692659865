package io.github.qiaotx.spring.lock;

import io.github.qiaotx.spring.call.Delays;
import io.github.qiaotx.spring.lock.LockingStatement.Operand;
import io.github.qiaotx.spring.support.Background;
import java.sql.Connection;
import java.sql.PreparedStatement;
import java.sql.ResultSet;
import java.sql.SQLException;
import java.util.Collections;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.StringJoiner;
import java.util.TreeSet;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import javax.sql.DataSource;
import org.apache.seata.sqlparser.struct.Null;
import org.springframework.util.ConcurrentLruCache;
import org.springframework.util.StringUtils;

/** Works out the rows that a statement of one data source is about to lock. */
final class RowFinder {
    /** A statement with more rows would stand in too many lines to ever have its turn. */
    private static final int MAX_ROWS = 1000;

    /** Longer texts come from batches, which differ in size and would fill the cache. */
    private static final int MAX_CACHED_LENGTH = 4096;

    private static final int LOOKUP_SECONDS = 1;

    private final DataSource pool;
    private final String dbType;
    private final String resource;
    private final ConnectionGate gate;
    private final ConcurrentLruCache<String, Optional<LockingStatement>> parsed;

    RowFinder(DataSource pool, String dbType, String resource, ConnectionGate gate) {
        this.pool = pool;
        this.dbType = dbType;
        this.resource = resource;
        this.gate = gate;
        this.parsed = new ConcurrentLruCache<>(512, sql -> LockingStatement.parse(sql, dbType));
    }

    /** Returns the data source's resource id. */
    String resource() {
        return resource;
    }

    Optional<LockingStatement> parse(String sql) {
        if (!LockingStatement.mayLock(sql)) {
            return Optional.empty();
        }
        if (sql.length() <= MAX_CACHED_LENGTH) {
            return parsed.get(sql);
        }
        // For a batch, Seata repeats the condition for each entry.
        return StringUtils.countOccurrencesOf(sql, " or ( ") < MAX_ROWS
                ? LockingStatement.parse(sql, dbType)
                : Optional.empty();
    }

    /** Returns the rows, or none if they are unknown. */
    Set<String> find(Connection connection, String xid, LockingStatement statement, List<Object> values) {
        Table table = Table.of(connection, statement.table(), dbType, resource);
        Set<String> rows = named(table, statement, values);
        if (rows.isEmpty() && statement.isRepeatable()) {
            long limit = Math.min(
                    TimeUnit.SECONDS.toMillis(LOOKUP_SECONDS),
                    Delays.callerOf(xid).timeToQueue());
            rows = gate.awaitLookup(xid, () -> briefly(limit, () -> lookUp(table, statement, values)))
                    .orElse(rows);
        }
        return rows.size() <= MAX_ROWS ? rows : Collections.emptySet();
    }

    /** Takes integer keys from the condition. The database may spell other types differently, as by a collation. */
    static Set<String> named(Table table, LockingStatement statement, List<Object> values) {
        Set<String> rows = new TreeSet<>();
        for (Map<String, Operand> equalities : statement.alternatives()) {
            StringJoiner row = new StringJoiner("_", table.name() + ":", "");
            for (String column : table.primaryKey()) {
                Optional<String> value = Optional.ofNullable(equalities.get(column.toLowerCase(Locale.ROOT)))
                        .flatMap(operand -> operand.integer(values));
                if (!value.isPresent() || !table.isInteger(column)) {
                    return Collections.emptySet();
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
    private Set<String> lookUp(Table table, LockingStatement statement, List<Object> values) throws SQLException {
        String sql = statement.query(table.escapedPrimaryKey(dbType));
        try (Connection side = pool.getConnection();
                PreparedStatement query = side.prepareStatement(sql)) {
            for (int i = 0; i < values.size(); i++) {
                query.setObject(i + 1, values.get(i) instanceof Null ? null : values.get(i));
            }
            query.setQueryTimeout(LOOKUP_SECONDS);
            try (ResultSet keys = query.executeQuery()) {
                return table.lockKeys(keys);
            }
        }
    }

    /** The pool may have no connection until the statement's own transaction ends, and takes no time-out per call. */
    private static Set<String> briefly(long limitMillis, Callable<Set<String>> lookup) {
        Future<Set<String>> rows = Background.THREADS.submit(lookup);
        try {
            return rows.get(limitMillis, TimeUnit.MILLISECONDS);
        } catch (InterruptedException e) {
            Thread.currentThread().interrupt();
            return Collections.emptySet();
        } catch (ExecutionException | TimeoutException e) {
            throw new IllegalStateException("the rows could not be looked up", e);
        } finally {
            rows.cancel(true);
        }
    }
}
