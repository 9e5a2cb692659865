package io.github.qiaotx.spring.datasource;

import io.github.qiaotx.spring.call.LostContext;
import io.github.qiaotx.spring.seata.Coordinator;
import io.github.qiaotx.spring.seata.SeataPackage;
import io.github.qiaotx.spring.sql.Names;
import io.github.qiaotx.spring.support.Proxies;
import io.github.qiaotx.spring.support.Stack;
import java.sql.Connection;
import java.sql.SQLException;
import java.sql.SQLNonTransientException;
import java.sql.Statement;
import java.util.Optional;
import javax.sql.DataSource;
import org.aopalliance.intercept.MethodInterceptor;
import org.aopalliance.intercept.MethodInvocation;
import org.apache.seata.core.context.RootContext;
import org.apache.seata.core.model.BranchType;
import org.apache.seata.spring.annotation.datasource.SeataProxy;
import org.springframework.aop.framework.Advised;
import org.springframework.beans.factory.config.BeanPostProcessor;

/**
 * Watches the connections that Seata's automatic proxy hands out while no XID is bound. They are the pool's own, so a
 * write on them is in no global transaction, even if one has begun since. That happens with JPA's open-in-view, which
 * keeps a request's first connection.
 */
public final class AutomaticProxies implements BeanPostProcessor {
    /** The SQLSTATE for an invalid transaction state. A retry would not help. */
    private static final String INVALID_STATE = "25000";

    private final boolean refuses;

    /** With {@code refuses}, a transaction's write on an older connection fails. Otherwise it is reported. */
    public AutomaticProxies(boolean refuses) {
        this.refuses = refuses;
    }

    @Override
    public Object postProcessAfterInitialization(Object bean, String name) {
        if (bean instanceof DataSource
                && bean instanceof SeataProxy
                && bean instanceof Advised
                && !((Advised) bean).isFrozen()) {
            // Seata's advice comes first, and proceeds to this one only if it does not serve the call itself.
            ((Advised) bean).addAdvice((MethodInterceptor) this::onDataSource);
        }
        return bean;
    }

    private Object onDataSource(MethodInvocation call) throws Throwable {
        Object[] arguments = call.getArguments();
        if (arguments.length == 1) { // as in Hikari's evictConnection, which ignores other connections than its own
            arguments[0] = Proxies.targetOf(arguments[0]);
        }
        Object result = call.proceed();
        if (!ConnectionTypes.returnsConnection(call.getMethod())
                || result == null
                || RootContext.inGlobalTransaction()
                || !Coordinator.isInUse()) {
            return result;
        }
        Connection watched = watch((Connection) result, DataSources.localWrites(call.getThis()));
        return ConnectionTypes.as(call.getMethod().getReturnType(), watched);
    }

    private Connection watch(Connection connection, Optional<LocalWrites> localWrites) {
        return Proxies.intercept(connection, Connection.class, (self, method, arguments) -> {
            if (method.getName().startsWith("prepare")) {
                check((String) arguments[0], localWrites);
            }
            Object created = Proxies.call(connection, method, arguments);
            return method.getName().equals("createStatement") ? watch((Statement) created, localWrites) : created;
        });
    }

    private Statement watch(Statement statement, Optional<LocalWrites> localWrites) {
        return Proxies.intercept(statement, Statement.class, (self, method, arguments) -> {
            String name = method.getName();
            if ((name.startsWith("execute") || name.equals("addBatch")) && arguments != null) {
                check((String) arguments[0], localWrites);
            }
            return Proxies.call(statement, method, arguments);
        });
    }

    private void check(String sql, Optional<LocalWrites> localWrites) throws SQLException {
        BranchType mode = RootContext.getBranchType();
        if (mode == null) {
            localWrites.ifPresent(writes -> writes.observe(sql));
            return;
        }
        // The application may have put another of Seata's proxies around this one.
        if ((mode != BranchType.AT && mode != BranchType.XA)
                || !Names.writtenTable(sql).isPresent()
                || Stack.hasClass(SeataPackage.NAME + ".rm.datasource.")) {
            return;
        }
        String cause = "[" + Names.withoutValues(sql) + "] would survive a rollback, because its connection is older"
                + " than the global transaction. With JPA, set spring.jpa.open-in-view=false. Otherwise begin the"
                + " global transaction before the local transaction, and before you take a connection";
        if (refuses) {
            throw new SQLNonTransientException(cause, INVALID_STATE);
        }
        LostContext.report(RootContext.getXID(), cause);
    }
}
