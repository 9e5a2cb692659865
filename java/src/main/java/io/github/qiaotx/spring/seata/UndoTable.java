package io.github.qiaotx.spring.seata;

import java.sql.Connection;
import java.sql.SQLException;
import java.sql.Statement;
import java.util.Optional;
import javax.sql.DataSource;
import org.apache.seata.config.ConfigurationFactory;

/** The table in which Seata's client stores the undo records of AT. */
public final class UndoTable {
    private UndoTable() {}

    /** Returns the table's name, which is normally {@code undo_log}. */
    public static String name() {
        return ConfigurationFactory.getInstance().getConfig("client.undo.logTable", "undo_log");
    }

    /** Returns the database's error if the table cannot be read. */
    public static Optional<String> problem(DataSource pool) {
        try (Connection connection = pool.getConnection();
                Statement query = connection.createStatement()) {
            query.execute("SELECT xid FROM " + name() + " WHERE 1 = 0");
            return Optional.empty();
        } catch (SQLException e) {
            return Optional.of(String.valueOf(e.getMessage()));
        }
    }
}
