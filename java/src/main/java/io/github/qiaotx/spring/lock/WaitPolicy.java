package io.github.qiaotx.spring.lock;

import java.sql.Connection;
import java.sql.ResultSet;
import java.sql.SQLException;
import java.util.Optional;
import java.util.Set;

/** Decides whether a locking query may wait for its rows. By default it may. */
public interface WaitPolicy {
    WaitPolicy ALWAYS = new WaitPolicy() {};

    /** Describes rows that another transaction has locked or reserved. */
    interface Conflict {
        /** Returns the lock keys of all rows of the query. */
        Set<String> rows();

        /** Returns the other transaction's XID, or null if the coordinator has not named it. */
        String holder();

        /**
         * Reads the query's rows without locks on a second connection, and passes both to an inspection. The result is
         * empty if that fails or takes too long.
         */
        <T> Optional<T> inspect(Inspection<T> inspection);
    }

    /** Examines the rows of a conflict. It runs on another thread. */
    interface Inspection<T> {
        T apply(Connection connection, ResultSet rows) throws SQLException;
    }

    /** Returns whether an earlier query has just got its turn at the rows, so that they need no reservation. */
    default boolean hasTurn(Set<String> rows) {
        return false;
    }

    /**
     * Returns whether the query may wait for rows that are taken. If it may, the wait begins at once. If not, the rest
     * of its local transaction runs as without the queue.
     */
    default boolean admit(Conflict conflict) {
        return true;
    }
}
