package io.github.qiaotx.spring.lock;

import java.sql.Connection;
import java.util.Optional;
import java.util.function.IntSupplier;
import java.util.stream.Stream;
import javax.sql.DataSource;
import org.aopalliance.intercept.MethodInterceptor;
import org.apache.seata.core.context.RootContext;
import org.apache.seata.core.model.BranchType;
import org.apache.seata.rm.datasource.ConnectionProxy;
import org.apache.seata.spring.annotation.datasource.SeataProxy;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import org.springframework.aop.ProxyMethodInvocation;
import org.springframework.aop.framework.Advised;
import org.springframework.aop.framework.AopProxyUtils;
import org.springframework.beans.BeanWrapper;
import org.springframework.beans.PropertyAccessorFactory;
import org.springframework.beans.factory.config.BeanPostProcessor;

/**
 * Puts advice in front of Seata's own, on the same proxy, so that the bean keeps the type of its pool. It has no order,
 * and therefore runs after Seata's post-processor.
 */
final class DataSourcePostProcessor implements BeanPostProcessor {
    private static final Logger LOG = LoggerFactory.getLogger(DataSourcePostProcessor.class);

    private final LockQueue queue;

    DataSourcePostProcessor(LockQueue queue) {
        this.queue = queue;
    }

    @Override
    public Object postProcessAfterInitialization(Object bean, String name) {
        if (bean instanceof SeataProxy
                && bean instanceof Advised proxy
                && AopProxyUtils.getSingletonTarget(bean) instanceof DataSource pool) {
            sizeOf(pool)
                    .ifPresentOrElse(
                            size -> proxy.addAdvice(0, advice(new ConnectionGate(size))),
                            () -> LOG.info(
                                    "Statements of the data source '{}' do not queue for rows, because the size of its"
                                            + " pool is unknown. Make the pool itself a bean to have them queue.",
                                    name));
        }
        return bean;
    }

    /** Finds the property of Hikari; of Druid and Tomcat; of DBCP; or of c3p0 and UCP. It may change at run time. */
    private static Optional<IntSupplier> sizeOf(DataSource pool) {
        BeanWrapper properties = PropertyAccessorFactory.forBeanPropertyAccess(pool);
        return Stream.of("maximumPoolSize", "maxActive", "maxTotal", "maxPoolSize")
                .filter(name -> properties.getPropertyType(name) == int.class && properties.isReadableProperty(name))
                .findFirst()
                .map(name -> () -> (int) properties.getPropertyValue(name));
    }

    private MethodInterceptor advice(ConnectionGate gate) {
        RowFinder finder = new RowFinder(gate);
        return call -> {
            if (!call.getMethod().getName().equals("getConnection")
                    || RootContext.getBranchType() != BranchType.AT
                    || !queue.available()) {
                return call.proceed();
            }
            // Advice may proceed only once on the same invocation.
            var repeatable = (ProxyMethodInvocation) call;
            Connection connection = gate.enter(RootContext.getXID(), () ->
                    (Connection) repeatable.invocableClone().proceed());
            return connection instanceof ConnectionProxy seata
                    ? QueueingConnection.wrap(seata, finder, new Reservation(queue, gate), gate)
                    : connection;
        };
    }
}
