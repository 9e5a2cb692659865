package io.github.qiaotx.spring.lock;

import io.github.qiaotx.spring.support.Proxies;
import java.lang.reflect.Method;
import java.math.BigDecimal;
import java.sql.Connection;
import java.sql.DatabaseMetaData;
import java.sql.SQLException;
import java.sql.Savepoint;
import java.sql.Statement;
import java.time.temporal.Temporal;
import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.Date;
import java.util.Deque;
import java.util.IdentityHashMap;
import java.util.List;
import java.util.UUID;
import org.apache.seata.sqlparser.struct.Null;
import org.springframework.util.ClassUtils;

/**
 * A pooled connection that can be returned to the pool while its first statement waits for rows.
 *
 * <p>Until something is executed, a connection's only state is its settings and prepared statements. This class records
 * the JDBC calls that created that state, and replays them on the next connection. Any call that cannot be replayed
 * <em>pins</em> the connection, which then stays checked out until the application closes it.
 */
final class Checkout {
    /** The maximum number of recorded calls. A longer batch pins the connection instead of filling the memory. */
    private static final int MAX_STEPS = 1000;

    /**
     * A reference to the connection, or to an object created from it. After a replay, it refers to the corresponding
     * object of the new connection.
     */
    static final class Handle {
        private Object target;

        private Handle(Object target) {
            this.target = target;
        }
    }

    /** A recorded call. */
    private static final class Step {
        final Handle receiver;
        final Method method;
        final Object[] arguments;

        /** The object that the call created, or null. */
        final Handle result;

        Step(Handle receiver, Method method, Object[] arguments, Handle result) {
            this.receiver = receiver;
            this.method = method;
            this.arguments = arguments;
            this.result = result;
        }
    }

    /** Restores a setting before the connection is returned, because not every pool does that for the next user. */
    private interface Reset {
        void apply(Connection connection) throws SQLException;
    }

    private final Action<Connection> pool;
    private final Handle connection;
    private final Deque<Reset> resets = new ArrayDeque<>();
    private final IdentityHashMap<Object, Handle> handleByProxy = new IdentityHashMap<>();

    /** The recorded calls, or null once the connection is pinned. */
    private List<Step> steps = new ArrayList<>();

    /** The exception that has left this checkout without a connection, or null. */
    private Throwable failure;

    Checkout(Connection first, Action<Connection> pool) {
        this.pool = pool;
        this.connection = new Handle(first);
    }

    Handle handle() {
        return connection;
    }

    /** Returns the pool's connection, for calls that are not recorded. */
    Connection connection() {
        return (Connection) connection.target;
    }

    boolean isPinned() {
        return steps == null;
    }

    /** Calls a JDBC method, and records it for replay. A new statement is returned as its {@link Handle}. */
    Object call(Handle receiver, Method method, Object[] arguments) throws Throwable {
        if (failure != null
                && !method.getName().equals("close")
                && !method.getName().equals("isClosed")) {
            throw failure;
        }
        if (method.getName().startsWith("execute")) {
            steps = null;
        } else if (!isPinned() && receiver == connection && method.getReturnType() == void.class) {
            prepareReset(method.getName());
        }
        Object result = Proxies.call(receiver.target, method, withoutProxies(arguments));
        if (result instanceof Statement && Statement.class.isAssignableFrom(method.getReturnType())) {
            Handle statement = new Handle(result);
            record(receiver, method, arguments, statement);
            return statement;
        }
        if (isPinned()) {
            return result;
        }
        Class<?> type = method.getReturnType();
        if (type == Savepoint.class || type == DatabaseMetaData.class) { // Seata uses both for a SELECT FOR UPDATE
            Handle made = new Handle(result);
            record(receiver, method, arguments, made);
            Object proxy = Proxies.create(type, (unused, m, a) -> call(made, m, a));
            handleByProxy.put(proxy, made);
            return proxy;
        }
        if (type == void.class) {
            record(receiver, method, arguments, null);
        } else if (!isImmutable(result)) {
            // The result, for example an Array or an unwrapped object, belongs to this connection.
            steps = null;
        }
        return result;
    }

    /** Saves the current value of a setting that is about to change. An unknown method pins the connection. */
    private void prepareReset(String method) throws SQLException {
        switch (method) {
            case "setAutoCommit":
                boolean autoCommit = connection().getAutoCommit();
                resets.push(used -> used.setAutoCommit(autoCommit));
                break;
            case "setTransactionIsolation":
                int isolation = connection().getTransactionIsolation();
                resets.push(used -> used.setTransactionIsolation(isolation));
                break;
            case "clearWarnings":
                break;
            default:
                steps = null;
        }
    }

    @SuppressWarnings("JavaUtilDate") // JDBC's date and time types extend java.util.Date
    private void record(Handle receiver, Method method, Object[] arguments, Handle result) {
        if (isPinned()) {
            return;
        }
        Object[] copies = arguments == null ? new Object[0] : arguments.clone();
        for (int i = 0; i < copies.length; i++) {
            if (copies[i] instanceof Date) { // the application may reuse it for the next entry of a batch
                copies[i] = ((Date) copies[i]).clone();
            } else if (!isImmutable(copies[i])) {
                steps = null;
                return;
            }
        }
        steps.add(new Step(receiver, method, copies, result));
        if (steps.size() > MAX_STEPS) {
            steps = null;
        }
    }

    private static boolean isImmutable(Object value) {
        return value == null
                || value instanceof String
                || value instanceof BigDecimal
                || value instanceof Temporal
                || value instanceof UUID
                || value instanceof Enum
                || value instanceof Null
                || ClassUtils.isPrimitiveWrapper(value.getClass());
    }

    /** Replaces a savepoint proxy by the driver's savepoint, because drivers accept only their own savepoints. */
    private Object[] withoutProxies(Object[] arguments) {
        if (arguments == null || arguments.length != 1 || !(arguments[0] instanceof Savepoint)) {
            return arguments;
        }
        Handle savepoint = handleByProxy.get(arguments[0]);
        return savepoint == null ? arguments : new Object[] {savepoint.target};
    }

    /**
     * Returns the connection to the pool, runs an action, and takes another connection. The connection must not be
     * pinned. After a failure, every further call except {@code close} and {@code isClosed} throws the same exception.
     */
    <T> T withoutConnection(Action<T> action) throws Throwable {
        try {
            giveBack();
            T result = action.run();
            takeAnother();
            return result;
        } catch (Throwable e) {
            failure = e;
            throw e;
        }
    }

    private void giveBack() throws SQLException {
        try (Connection used = connection()) {
            for (Step step : steps) {
                if (step.result != null && step.result.target instanceof Statement) {
                    ((Statement) step.result.target).close();
                }
            }
            if (!used.getAutoCommit()) {
                used.rollback(); // a savepoint may have begun a transaction
            }
            for (Reset reset : resets) {
                reset.apply(used);
            }
        }
    }

    private void takeAnother() throws Throwable {
        connection.target = pool.run();
        for (Step step : steps) {
            Object result = Proxies.call(step.receiver.target, step.method, step.arguments);
            if (step.result != null) {
                step.result.target = result;
            }
        }
    }
}
