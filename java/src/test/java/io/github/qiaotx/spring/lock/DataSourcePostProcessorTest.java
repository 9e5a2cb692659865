package io.github.qiaotx.spring.lock;

import static org.assertj.core.api.Assertions.assertThat;
import static org.mockito.Mockito.mock;
import static org.mockito.Mockito.when;

import java.sql.Connection;
import java.sql.SQLException;
import javax.sql.DataSource;
import org.apache.seata.core.context.RootContext;
import org.apache.seata.core.model.BranchType;
import org.apache.seata.rm.datasource.ConnectionProxy;
import org.apache.seata.spring.annotation.datasource.SeataProxy;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.springframework.aop.framework.ProxyFactory;

class DataSourcePostProcessorTest {
    /** Has the property of Druid's pool. */
    public interface Pool extends DataSource {
        int getMaxActive();
    }

    private final LockQueue queue = mock(LockQueue.class);
    private final Connection seatas = mock(ConnectionProxy.class);

    @BeforeEach
    void begin() {
        RootContext.bind("tc:8091:1");
        when(queue.available()).thenReturn(true);
    }

    @AfterEach
    void end() {
        RootContext.unbindBranchType();
        RootContext.unbind();
    }

    private <T extends DataSource> T bean(Class<T> type) throws SQLException {
        T pool = mock(type);
        when(pool.getConnection()).thenReturn(seatas);
        ProxyFactory proxy = new ProxyFactory(type, SeataProxy.class);
        proxy.setTarget(pool);
        return type.cast(new DataSourcePostProcessor(queue).postProcessAfterInitialization(proxy.getProxy(), "pool"));
    }

    @Test
    void wrapsTheConnectionsOfGlobalTransactionsOnly() throws SQLException {
        Pool pool = bean(Pool.class);
        assertThat(pool.getConnection()).isNotSameAs(seatas);
        RootContext.unbind();
        assertThat(pool.getConnection()).isSameAs(seatas);
    }

    @Test
    void leavesOtherModesAlone() throws SQLException {
        RootContext.bindBranchType(BranchType.XA);
        assertThat(bean(Pool.class).getConnection()).isSameAs(seatas);
    }

    @Test
    void doesNothingWithoutTheCapability() throws SQLException {
        when(queue.available()).thenReturn(false);
        assertThat(bean(Pool.class).getConnection()).isSameAs(seatas);
    }

    @Test
    void doesNothingIfThePoolsSizeIsUnknown() throws SQLException {
        assertThat(bean(DataSource.class).getConnection()).isSameAs(seatas);
    }
}
