package io.github.qiaotx.spring.lock;

import static org.assertj.core.api.Assertions.assertThat;
import static org.mockito.Mockito.mock;
import static org.mockito.Mockito.when;

import com.alibaba.druid.pool.DruidDataSource;
import java.lang.reflect.Proxy;
import java.sql.Connection;
import java.sql.SQLException;
import javax.sql.DataSource;
import org.apache.seata.core.context.RootContext;
import org.apache.seata.core.model.BranchType;
import org.apache.seata.rm.datasource.DataSourceProxy;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.springframework.test.util.ReflectionTestUtils;

class TargetPoolsTest {
    private final LockQueue queue = mock(LockQueue.class);
    private final DruidDataSource pool = new DruidDataSource();
    private final DataSourceProxy seata = seataOver(pool);

    private static DataSourceProxy seataOver(DataSource pool) {
        DataSourceProxy seata = mock(DataSourceProxy.class);
        ReflectionTestUtils.setField(seata, "targetDataSource", pool);
        when(seata.getTargetDataSource()).thenCallRealMethod();
        return seata;
    }

    @BeforeEach
    void begin() {
        pool.setUrl("jdbc:h2:mem:");
        RootContext.bind("tc:8091:1");
        when(queue.available()).thenReturn(true);
        assertThat(TargetPools.addQueue(seata, queue)).isEmpty();
    }

    @AfterEach
    void end() {
        RootContext.unbindBranchType();
        RootContext.unbind();
        pool.close();
    }

    private boolean queues() throws SQLException {
        try (Connection connection = seata.getTargetDataSource().getConnection()) {
            return Proxy.isProxyClass(connection.getClass());
        }
    }

    @Test
    void wrapsTheConnectionsOfGlobalTransactionsOnly() throws SQLException {
        assertThat(queues()).isTrue();
        RootContext.unbind();
        assertThat(queues()).isFalse();
    }

    @Test
    void keepsTheClassOfThePool() {
        assertThat(((DruidDataSource) seata.getTargetDataSource()).getUrl()).isEqualTo(pool.getUrl());
    }

    @Test
    void leavesOtherModesAlone() throws SQLException {
        RootContext.bindBranchType(BranchType.XA);
        assertThat(queues()).isFalse();
    }

    @Test
    void doesNothingWithoutTheCapability() throws SQLException {
        when(queue.available()).thenReturn(false);
        assertThat(queues()).isFalse();
    }

    @Test
    void wrapsAPoolOnlyOnce() {
        DataSourceProxy second = seataOver(seata.getTargetDataSource());
        assertThat(TargetPools.addQueue(second, queue)).isEmpty();
        assertThat(second.getTargetDataSource()).isSameAs(seata.getTargetDataSource());
    }

    @Test
    void saysThatThePoolsSizeIsUnknown() {
        assertThat(TargetPools.addQueue(seataOver(mock(DataSource.class)), queue)
                        .orElseThrow())
                .contains("size of its pool is unknown");
    }

    @ParameterizedTest
    @CsvSource({
        "jdbc:mysql://db:3306/shop, jdbc:mysql://db:3306/shop",
        "jdbc:mysql://ann:se@cret@db/shop, jdbc:mysql://db/shop",
        "jdbc:oracle:thin:ann/secret@db:1521/shop, jdbc:oracle:thin:@db:1521/shop",
        "jdbc:sqlserver://db;Password=secret;a=b, jdbc:sqlserver://db;Password=***;a=b"
    })
    void logsNoCredentials(String url, String logged) {
        assertThat(DataSources.withoutCredentials(url)).isEqualTo(logged);
    }
}
