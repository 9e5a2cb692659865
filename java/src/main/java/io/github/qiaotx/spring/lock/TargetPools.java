package io.github.qiaotx.spring.lock;

import io.github.qiaotx.spring.call.Delays;
import java.lang.reflect.Field;
import java.lang.reflect.Modifier;
import java.sql.Connection;
import java.sql.SQLException;
import java.util.Objects;
import java.util.Optional;
import java.util.function.IntSupplier;
import java.util.stream.Stream;
import javax.sql.DataSource;
import org.aopalliance.intercept.MethodInterceptor;
import org.apache.seata.core.context.RootContext;
import org.apache.seata.core.model.BranchType;
import org.apache.seata.rm.datasource.DataSourceProxy;
import org.apache.seata.spring.annotation.datasource.SeataProxy;
import org.springframework.aop.ProxyMethodInvocation;
import org.springframework.aop.framework.ProxyFactory;
import org.springframework.beans.BeanWrapper;
import org.springframework.beans.PropertyAccessorFactory;
import org.springframework.util.ReflectionUtils;

/**
 * Replaces the pool inside a Seata {@code DataSourceProxy} by a wrapper that returns {@link QueueingConnection}s. The
 * proxy is changed in place, so all of the application's references to it stay valid.
 */
final class TargetPools {
    private static final Field TARGET = Objects.requireNonNull(
            ReflectionUtils.findField(DataSourceProxy.class, "targetDataSource", DataSource.class),
            "DataSourceProxy has no field targetDataSource");

    /**
     * Marks a wrapped pool, so that it is not wrapped twice. A Seata proxy that is created from another proxy receives
     * the wrapped pool.
     */
    public interface Queued {}

    private TargetPools() {}

    /** Adds the lock queue to a Seata proxy. It returns the reason if that is not possible. */
    static Optional<String> addQueue(DataSourceProxy seata, LockQueue queue) {
        DataSource pool = seata.getTargetDataSource();
        if (pool instanceof Queued || pool instanceof SeataProxy) { // the inner proxy already has the queue
            return Optional.empty();
        }
        if ("sqlserver".equals(seata.getDbType())) {
            return Optional.of("the starter does not know the locking reads of SQL Server");
        }
        try {
            Optional<IntSupplier> size = sizeOf(pool);
            if (!size.isPresent()) {
                return Optional.of("the size of its pool is unknown: "
                        + pool.getClass().getName()
                        + " is no pool that the starter knows. Give Seata's DataSourceProxy the pool itself");
            }
            ConnectionGate gate = new ConnectionGate(size.get());
            RowFinder finder = new RowFinder(pool, seata.getDbType(), seata.getResourceId(), gate);
            ReflectionUtils.makeAccessible(TARGET);
            ReflectionUtils.setField(TARGET, seata, wrap(pool, advice(queue, finder, gate)));
            return Optional.empty();
        } catch (SQLException | RuntimeException e) {
            return Optional.of("its pool could not be wrapped: " + e);
        }
    }

    /**
     * Returns a supplier of the pool's maximum size, which may change at run time. The property names belong, in this
     * order, to Hikari; Druid and Tomcat; DBCP; and c3p0 and UCP.
     */
    private static Optional<IntSupplier> sizeOf(DataSource source) throws SQLException {
        // Only P6Spy is unwrapped, because other wrappers may route each connection request to a different database.
        boolean p6spy = source.getClass().getName().equals("com.p6spy.engine.spy.P6DataSource");
        BeanWrapper pool =
                PropertyAccessorFactory.forBeanPropertyAccess(p6spy ? source.unwrap(DataSource.class) : source);
        return Stream.of("maximumPoolSize", "maxActive", "maxTotal", "maxPoolSize")
                .filter(name -> pool.getPropertyType(name) == int.class && pool.isReadableProperty(name))
                .findFirst()
                .map(name -> () -> (int) pool.getPropertyValue(name));
    }

    /**
     * Wraps the pool in a proxy. The proxy extends the pool's class if possible, because applications cast the result
     * of {@code getTargetDataSource}.
     */
    private static Object wrap(DataSource pool, MethodInterceptor advice) {
        ProxyFactory factory = new ProxyFactory(pool);
        factory.addInterface(Queued.class);
        factory.addAdvice(advice);
        factory.setProxyTargetClass(!Modifier.isFinal(pool.getClass().getModifiers()));
        return factory.getProxy(TargetPools.class.getClassLoader());
    }

    private static MethodInterceptor advice(LockQueue queue, RowFinder finder, ConnectionGate gate) {
        Backlog backlog = new Backlog();
        return call -> {
            if (!call.getMethod().getName().equals("getConnection")
                    || call.getArguments().length == 1 // an overload in Druid that Seata does not call
                    || RootContext.getBranchType() != BranchType.AT
                    || !queue.available()) {
                return call.proceed();
            }
            // Clone the invocation, because advice may proceed only once on each invocation.
            Action<Connection> pool = () ->
                    (Connection) ((ProxyMethodInvocation) call).invocableClone().proceed();
            String xid = RootContext.getXID();
            long start = System.nanoTime();
            boolean hasWaiters = gate.hasWaiters();
            Connection connection = gate.enter(xid, Delays.callerOf(xid).timeToQueue(), pool);
            if (hasWaiters) { // otherwise the time was spent in the pool, as it is without the starter
                Delays.recordSince(xid, start);
            }
            return QueueingConnection.wrap(new Checkout(connection, pool), queue, finder, gate, backlog);
        };
    }
}
