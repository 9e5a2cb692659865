package io.github.qiaotx.spring.lock;

import io.github.qiaotx.spring.call.Delays;
import java.sql.Connection;
import java.sql.SQLException;
import java.util.Optional;
import java.util.function.IntSupplier;
import java.util.stream.Stream;
import javax.sql.DataSource;
import org.apache.seata.core.context.RootContext;
import org.apache.seata.core.model.BranchType;
import org.springframework.beans.BeanWrapper;
import org.springframework.beans.PropertyAccessorFactory;

/** The lock queue of one connection pool. */
public final class PoolQueue {
    private final LockQueue queue;
    private final ConnectionGate gate;
    private final RowFinder finder;
    private final Backlog backlog = new Backlog();

    private PoolQueue(LockQueue queue, ConnectionGate gate, RowFinder finder) {
        this.queue = queue;
        this.gate = gate;
        this.finder = finder;
    }

    /** Creates the queue of a pool. The result is empty if the pool's size is unknown. */
    public static Optional<PoolQueue> of(LockQueue queue, DataSource pool, String dbType, String resource)
            throws SQLException {
        return sizeOf(pool)
                .map(ConnectionGate::new)
                .map(gate -> new PoolQueue(queue, gate, new RowFinder(pool, dbType, resource, gate)));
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

    /** Takes a connection from the pool. Its statements queue if the current thread is in a transaction under AT. */
    public RowQueue connect(Action<Connection> pool) throws Throwable {
        if (RootContext.getBranchType() != BranchType.AT || !queue.available()) {
            return RowQueue.none(pool.run());
        }
        String xid = RootContext.getXID();
        long start = System.nanoTime();
        boolean hasWaiters = gate.hasWaiters();
        Connection connection = gate.enter(xid, Delays.callerOf(xid).timeToQueue(), pool);
        if (hasWaiters) { // otherwise the time was spent in the pool, as it is without the starter
            Delays.recordSince(xid, start);
        }
        return new QueueingConnection(new Checkout(connection, pool), queue, finder, gate, backlog);
    }
}
