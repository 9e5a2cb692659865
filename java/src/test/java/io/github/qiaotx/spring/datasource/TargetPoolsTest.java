package io.github.qiaotx.spring.datasource;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;
import static org.mockito.Mockito.mock;
import static org.mockito.Mockito.when;

import com.alibaba.druid.pool.DruidDataSource;
import com.alibaba.druid.pool.DruidPooledConnection;
import io.github.qiaotx.spring.support.Proxies;
import java.sql.Connection;
import java.sql.SQLException;
import java.util.ArrayList;
import java.util.List;
import javax.sql.DataSource;
import org.apache.seata.rm.datasource.DataSourceProxy;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.springframework.test.util.ReflectionTestUtils;

class TargetPoolsTest {
    private final List<String> calls = new ArrayList<>();
    private final DruidDataSource pool = new DruidDataSource();
    private final DataSourceProxy seata = seataOver(pool);

    private static DataSourceProxy seataOver(DataSource pool) {
        DataSourceProxy seata = mock(DataSourceProxy.class);
        ReflectionTestUtils.setField(seata, "targetDataSource", pool);
        when(seata.getTargetDataSource()).thenCallRealMethod();
        return seata;
    }

    @BeforeEach
    void wrap() {
        pool.setUrl("jdbc:h2:mem:");
        assertThat(TargetPools.isWrapped(seata)).isFalse();
        TargetPools.wrap(seata, connections -> {
            Connection pooled = connections.run();
            return Proxies.create(Connection.class, (self, method, arguments) -> {
                calls.add(method.getName());
                return Proxies.call(pooled, method, arguments);
            });
        });
    }

    @AfterEach
    void close() {
        pool.close();
    }

    @Test
    void seataGetsTheWrappedConnections() throws SQLException {
        seata.getTargetDataSource().getConnection().close();
        assertThat(calls).containsExactly("close");
    }

    @Test
    void keepsTheClassesOfThePoolAndOfItsConnections() throws SQLException {
        DruidDataSource cast = (DruidDataSource) seata.getTargetDataSource();
        assertThat(cast.getUrl()).isEqualTo(pool.getUrl());
        try (DruidPooledConnection connection = cast.getConnection()) {
            assertThat(connection.getOwnerThread()).isSameAs(Thread.currentThread());
            assertThatThrownBy(() -> connection.prepareStatement("nonsense")).isInstanceOf(SQLException.class);
        }
        assertThat(pool.getActiveCount()).isZero();
    }

    @Test
    void recognizesAWrappedPoolInASecondProxy() {
        assertThat(TargetPools.isWrapped(seataOver(seata.getTargetDataSource())))
                .isTrue();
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
