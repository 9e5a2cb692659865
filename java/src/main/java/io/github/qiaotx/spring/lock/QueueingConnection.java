package io.github.qiaotx.spring.lock;

import java.lang.reflect.InvocationHandler;
import java.lang.reflect.Method;
import java.lang.reflect.Proxy;
import java.sql.Connection;
import java.sql.SQLException;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.TreeSet;
import org.apache.seata.core.context.GlobalLockConfigHolder;
import org.apache.seata.core.context.RootContext;
import org.apache.seata.core.model.BranchType;
import org.apache.seata.core.model.GlobalLockConfig;
import org.apache.seata.rm.datasource.ConnectionProxy;
import org.apache.seata.rm.datasource.StatementProxy;
import org.apache.seata.sqlparser.ParametersHolder;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import org.springframework.aop.support.AopUtils;

/** Reserves rows before Seata's connection runs a statement, and releases them when the local transaction ends. */
final class QueueingConnection {
    private static final Logger LOG = LoggerFactory.getLogger(QueueingConnection.class);

    private final ConnectionProxy seata;
    private final RowFinder finder;
    private final Reservation reservation;
    private final ConnectionGate gate;

    private QueueingConnection(ConnectionProxy seata, RowFinder finder, Reservation reservation, ConnectionGate gate) {
        this.seata = seata;
        this.finder = finder;
        this.reservation = reservation;
        this.gate = gate;
    }

    static Connection wrap(ConnectionProxy seata, RowFinder finder, Reservation reservation, ConnectionGate gate) {
        return proxy(Connection.class, new QueueingConnection(seata, finder, reservation, gate)::onConnection);
    }

    private Object onConnection(Object self, Method method, Object[] arguments) throws Throwable {
        try {
            Action<Object> call = () -> call(seata, method, arguments);
            Object result = endsTransaction(method, arguments) ? reservation.endWith(call) : call.run();
            return result instanceof StatementProxy<?> statement
                    ? proxy(method.getReturnType(), (proxy, m, a) -> onStatement(statement, m, a))
                    : result;
        } finally {
            if (method.getName().equals("close")) {
                gate.leave(seata);
            }
        }
    }

    private static boolean endsTransaction(Method method, Object[] arguments) {
        return switch (method.getName()) {
            case "commit", "close" -> true;
            case "rollback" -> arguments == null;
            case "setAutoCommit" -> (boolean) arguments[0];
            default -> false;
        };
    }

    private Object onStatement(StatementProxy<?> statement, Method method, Object[] arguments) throws Throwable {
        Action<Object> call = () -> call(statement, method, arguments);
        if (!method.getName().startsWith("execute") || RootContext.getBranchType() != BranchType.AT) {
            return call.run();
        }
        boolean autocommit = seata.getAutoCommit();
        boolean first = reservation.isEmpty();
        boolean writes = reserve(statement, arguments == null ? statement.getTargetSQL() : (String) arguments[0]);
        if (autocommit) {
            return reservation.endWith(call);
        }
        try {
            return call.run();
        } finally {
            if (first && writes && !seata.getContext().hasLockKey()) { // it has matched no row
                reservation.release();
            }
        }
    }

    /** Returns whether the statement has queued in order to write. */
    private boolean reserve(StatementProxy<?> statement, String sql) {
        try {
            List<LockingStatement> parts = finder.parse(sql, seata.getDbType());
            if (parts.isEmpty() || !reservation.queues() || failsFast()) {
                return false;
            }
            String xid = RootContext.getXID();
            Map<Integer, ArrayList<Object>> values =
                    statement instanceof ParametersHolder prepared ? prepared.getParameters() : Map.of();
            Set<String> rows = new TreeSet<>();
            parts.forEach(part -> rows.addAll(finder.find(seata, xid, part, part.batch(values))));
            boolean holdsLocks = !seata.getAutoCommit() && seata.getContext().inGlobalTransaction();
            reservation.add(xid, seata.getDataSourceProxy().getResourceId(), rows, holdsLocks);
            return parts.get(0).writes();
        } catch (SQLException | RuntimeException e) { // if something is wrong with the statement, Seata says so
            LOG.debug("A statement runs without queueing: {}", sql, e);
            reservation.giveUp(); // each further statement could lose as much time
            return false;
        }
    }

    /** Returns whether an annotation has {@code lockRetryTimes = 0}. */
    private static boolean failsFast() {
        GlobalLockConfig config = GlobalLockConfigHolder.getCurrentGlobalLockConfig();
        return config != null && config.getLockRetryTimes() == 0;
    }

    private static Object call(Object target, Method method, Object[] arguments) throws Throwable {
        return AopUtils.invokeJoinpointUsingReflection(target, method, arguments);
    }

    private static <T> T proxy(Class<T> type, InvocationHandler handler) {
        InvocationHandler withIdentity = (proxy, method, arguments) ->
                AopUtils.isEqualsMethod(method) ? proxy == arguments[0] : handler.invoke(proxy, method, arguments);
        return type.cast(Proxy.newProxyInstance(type.getClassLoader(), new Class<?>[] {type}, withIdentity));
    }
}
