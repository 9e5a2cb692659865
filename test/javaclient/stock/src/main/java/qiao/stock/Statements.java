package qiao.stock;

import com.zaxxer.hikari.HikariDataSource;
import java.sql.Connection;
import java.sql.PreparedStatement;
import java.sql.ResultSet;
import java.sql.SQLException;
import java.sql.Savepoint;
import java.sql.Statement;
import java.util.ArrayList;
import java.util.List;
import org.apache.seata.spring.annotation.GlobalLock;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.DataSourceTransactionManager;
import org.springframework.transaction.support.TransactionTemplate;
import org.springframework.web.bind.annotation.PostMapping;
import org.springframework.web.bind.annotation.RequestBody;
import org.springframework.web.bind.annotation.RestController;

/** Runs a test's statements on one connection, in the caller's global transaction if there is one. */
@RestController
class Statements {
    /** A statement is prepared if it has arguments, and is a batch if it has several lists of them. */
    record Step(String sql, List<List<Object>> arguments) {}

    private final HikariDataSource pool;

    Statements(HikariDataSource pool) {
        this.pool = pool;
    }

    /** Returns the first value of each query, and the count of each other statement. */
    @PostMapping("/statements")
    public List<String> run(@RequestBody List<Step> steps) throws SQLException {
        List<String> results = new ArrayList<>();
        Savepoint savepoint = null;
        try (Connection connection = pool.getConnection()) {
            for (Step step : steps) {
                switch (step.sql()) {
                    case "BEGIN" -> connection.setAutoCommit(false);
                    case "COMMIT" -> connection.commit();
                    case "ROLLBACK" -> connection.rollback();
                    case "SAVEPOINT" -> savepoint = connection.setSavepoint();
                    case "ROLLBACK TO SAVEPOINT" -> connection.rollback(savepoint);
                    default -> results.add(execute(connection, step));
                }
            }
        }
        return results;
    }

    /** Closes a stream inside of a local transaction, without a global one. Spring must keep the connection open. */
    @PostMapping("/stream")
    public Long streamAndQuery() {
        var jdbc = new JdbcTemplate(pool);
        return new TransactionTemplate(new DataSourceTransactionManager(pool)).execute(status -> {
            try (var ids = jdbc.queryForStream("SELECT id FROM account WHERE id = ?", (row, i) -> row.getLong(1), 1)) {
                ids.forEach(id -> {});
            }
            return jdbc.queryForObject("SELECT COUNT(*) FROM account", Long.class);
        });
    }

    /** Evicts a connection from the pool, and returns whether that has closed it. */
    @PostMapping("/evict")
    public boolean evict() throws SQLException {
        Connection connection = pool.getConnection();
        int active = pool.getHikariPoolMXBean().getActiveConnections();
        pool.evictConnection(connection);
        return pool.getHikariPoolMXBean().getActiveConnections() < active;
    }

    @PostMapping("/locked-statements")
    @GlobalLock
    public List<String> runLocked(@RequestBody List<Step> steps) throws SQLException {
        return run(steps);
    }

    private static String execute(Connection connection, Step step) throws SQLException {
        if (step.arguments() == null) {
            try (Statement statement = connection.createStatement()) {
                return result(statement, statement.execute(step.sql()));
            }
        }
        try (PreparedStatement statement = connection.prepareStatement(step.sql())) {
            for (List<Object> entry : step.arguments()) {
                for (int i = 0; i < entry.size(); i++) {
                    statement.setObject(i + 1, entry.get(i));
                }
                if (step.arguments().size() == 1) {
                    return result(statement, statement.execute());
                }
                statement.addBatch();
            }
            return String.valueOf(statement.executeBatch().length);
        }
    }

    private static String result(Statement statement, boolean isQuery) throws SQLException {
        if (!isQuery) {
            return String.valueOf(statement.getUpdateCount());
        }
        ResultSet rows = statement.getResultSet();
        statement.getConnection(); // as Spring's queryForStream does; the next statement is still the application's
        List<String> values = new ArrayList<>();
        while (rows.next()) { // fetch every column, as an ORM does
            for (int i = 1; i <= rows.getMetaData().getColumnCount(); i++) {
                values.add(rows.getString(i));
            }
        }
        return values.isEmpty() ? "" : values.get(0);
    }
}
