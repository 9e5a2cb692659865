package qiao.shop;

import com.zaxxer.hikari.HikariDataSource;
import java.util.HashMap;
import java.util.Map;
import java.util.function.Supplier;
import javax.sql.DataSource;
import org.apache.ibatis.annotations.Update;
import org.apache.ibatis.mapping.Environment;
import org.apache.ibatis.session.SqlSession;
import org.apache.ibatis.session.SqlSessionFactory;
import org.apache.ibatis.session.SqlSessionFactoryBuilder;
import org.apache.ibatis.transaction.jdbc.JdbcTransactionFactory;
import org.apache.seata.rm.datasource.DataSourceProxy;
import org.springframework.beans.factory.annotation.Qualifier;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import org.springframework.context.annotation.Primary;
import org.springframework.context.annotation.Profile;
import org.springframework.core.env.PropertyResolver;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.DriverManagerDataSource;
import org.springframework.jdbc.datasource.lookup.AbstractRoutingDataSource;
import org.springframework.util.function.SingletonSupplier;

/** The ways in which applications create Seata's proxy, with its automatic proxy on and off. */
@Configuration
@Profile({"automatic", "manual"})
public class Proxies {
    public interface StockMapper {
        @Update(Stock.TAKE)
        void take();
    }

    private final ThreadLocal<String> route = ThreadLocal.withInitial(() -> "left");
    private final PropertyResolver properties;

    Proxies(org.springframework.core.env.Environment properties) {
        this.properties = properties;
    }

    @Bean
    @Profile("automatic")
    DataSource plainPool() {
        return pool("poolBean");
    }

    @Bean
    @Profile("automatic")
    Stock poolBean(@Qualifier("plainPool") DataSource source) {
        return stock(source);
    }

    @Bean
    @Primary
    DataSource proxy() {
        return new DataSourceProxy(pool("proxyBean"));
    }

    @Bean
    Stock proxyBean(@Qualifier("proxy") DataSource source) {
        return stock(source);
    }

    @Bean
    Stock inTemplate() {
        return stock(new DataSourceProxy(pool("inTemplate")));
    }

    @Bean
    Stock inMyBatis() {
        DataSource source = new DataSourceProxy(pool("inMyBatis"));
        SqlSessionFactory sessions = new SqlSessionFactoryBuilder()
                .build(new org.apache.ibatis.session.Configuration(
                        new Environment("shop", new JdbcTransactionFactory(), source)));
        sessions.getConfiguration().addMapper(StockMapper.class);
        return () -> {
            try (SqlSession session = sessions.openSession()) {
                session.getMapper(StockMapper.class).take();
                session.commit();
            }
        };
    }

    @Bean
    Stock unpooled() {
        return stock(new DataSourceProxy(new DriverManagerDataSource(url("unpooled"))));
    }

    /** Its data source is created at the first use. */
    @Bean
    Stock late() {
        Supplier<Stock> stock = SingletonSupplier.of(() -> stock(new DataSourceProxy(pool("late"))));
        return () -> stock.get().take();
    }

    @Bean
    @Profile("manual")
    DataSource router() {
        AbstractRoutingDataSource router = new AbstractRoutingDataSource() {
            @Override
            protected Object determineCurrentLookupKey() {
                return route.get();
            }
        };
        Map<Object, Object> targets = new HashMap<>();
        targets.put("left", new DataSourceProxy(pool("left")));
        targets.put("right", new DataSourceProxy(pool("right")));
        router.setTargetDataSources(targets);
        return router;
    }

    @Bean
    @Profile("manual")
    Stock left(@Qualifier("router") DataSource router) {
        return routed(router, "left");
    }

    @Bean
    @Profile("manual")
    Stock right(@Qualifier("router") DataSource router) {
        return routed(router, "right");
    }

    private Stock routed(DataSource router, String database) {
        Stock stock = stock(router);
        return () -> {
            route.set(database);
            stock.take();
        };
    }

    private static Stock stock(DataSource source) {
        JdbcTemplate jdbc = new JdbcTemplate(source);
        return () -> jdbc.update(Stock.TAKE);
    }

    private DataSource pool(String database) {
        HikariDataSource pool = new HikariDataSource();
        pool.setJdbcUrl(url(database));
        return pool;
    }

    private String url(String database) {
        return properties.getRequiredProperty("shop.url." + database);
    }
}
