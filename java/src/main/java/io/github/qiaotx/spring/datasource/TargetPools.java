package io.github.qiaotx.spring.datasource;

import io.github.qiaotx.spring.lock.Action;
import io.github.qiaotx.spring.support.Proxies;
import java.lang.reflect.Field;
import java.sql.Connection;
import java.util.Objects;
import javax.sql.DataSource;
import org.aopalliance.intercept.MethodInterceptor;
import org.apache.seata.rm.datasource.DataSourceProxy;
import org.apache.seata.spring.annotation.datasource.SeataProxy;
import org.springframework.aop.ProxyMethodInvocation;
import org.springframework.util.ReflectionUtils;

/**
 * Replaces the pool inside a Seata {@code DataSourceProxy} by a wrapper. The proxy is changed in place, so all of the
 * application's references to it stay valid.
 */
final class TargetPools {
    private static final Field TARGET = Objects.requireNonNull(
            ReflectionUtils.findField(DataSourceProxy.class, "targetDataSource", DataSource.class),
            "DataSourceProxy has no field targetDataSource");

    /**
     * Marks a wrapped pool, so that it is not wrapped twice. A Seata proxy that is created from another proxy receives
     * the wrapped pool.
     */
    public interface Wrapped {}

    /** Produces the connection that Seata gets, given the means to take connections from the pool. */
    interface Connector {
        Connection connect(Action<Connection> pool) throws Throwable;
    }

    private TargetPools() {}

    /** Returns whether the pool of a Seata proxy is wrapped already, or is another of Seata's proxies. */
    static boolean isWrapped(DataSourceProxy seata) {
        return seata.getTargetDataSource() instanceof Wrapped || seata.getTargetDataSource() instanceof SeataProxy;
    }

    /** Wraps the pool. The wrapper has the pool's class, because applications cast {@code getTargetDataSource}. */
    static void wrap(DataSourceProxy seata, Connector connector) {
        MethodInterceptor advice = call -> {
            if (!ConnectionTypes.returnsConnection(call.getMethod())) {
                return call.proceed();
            }
            // Clone the invocation, because advice may proceed only once on each invocation.
            Action<Connection> pool = () ->
                    (Connection) ((ProxyMethodInvocation) call).invocableClone().proceed();
            return ConnectionTypes.as(call.getMethod().getReturnType(), connector.connect(pool));
        };
        ReflectionUtils.makeAccessible(TARGET);
        ReflectionUtils.setField(TARGET, seata, Proxies.advise(seata.getTargetDataSource(), advice, Wrapped.class));
    }
}
