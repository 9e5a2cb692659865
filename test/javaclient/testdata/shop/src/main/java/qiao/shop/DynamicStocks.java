package qiao.shop;

import com.baomidou.dynamic.datasource.DynamicRoutingDataSource;
import com.baomidou.dynamic.datasource.creator.DataSourceProperty;
import com.baomidou.dynamic.datasource.creator.DefaultDataSourceCreator;
import com.baomidou.dynamic.datasource.toolkit.DynamicDataSourceContextHolder;
import javax.sql.DataSource;
import org.springframework.beans.factory.annotation.Value;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import org.springframework.context.annotation.Profile;
import org.springframework.jdbc.core.JdbcTemplate;

/** The databases of dynamic-datasource, which creates Seata's proxies itself. See application-dynamic.properties. */
@Configuration
@Profile("dynamic")
public class DynamicStocks {
    private final DynamicRoutingDataSource router;
    private final JdbcTemplate jdbc;

    DynamicStocks(DataSource router, JdbcTemplate jdbc) {
        this.router = (DynamicRoutingDataSource) router;
        this.jdbc = jdbc;
    }

    @Bean
    Stock main() {
        return () -> take("main");
    }

    @Bean
    Stock second() {
        return () -> take("second");
    }

    /** Its data source is added at the first use. */
    @Bean
    Stock late(DefaultDataSourceCreator creator, @Value("${shop.url.late}") String url) {
        return () -> {
            if (!router.getDataSources().containsKey("late")) {
                DataSourceProperty settings = new DataSourceProperty();
                settings.setPoolName("late");
                settings.setUrl(url);
                router.addDataSource("late", creator.createDataSource(settings));
            }
            take("late");
        };
    }

    private void take(String database) {
        DynamicDataSourceContextHolder.push(database);
        try {
            jdbc.update(Stock.TAKE);
        } finally {
            DynamicDataSourceContextHolder.poll();
        }
    }
}
