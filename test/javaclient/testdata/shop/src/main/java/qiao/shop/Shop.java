package qiao.shop;

import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.cloud.openfeign.EnableFeignClients;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Profile;
import org.springframework.jdbc.core.JdbcTemplate;

/**
 * A service that runs the steps of each request. It is written for Spring Boot 4 and Apache Seata, in the syntax of
 * Java 8; the tests replace its imports for other stacks.
 */
@SpringBootApplication
@EnableFeignClients
public class Shop {
    public static void main(String[] args) {
        SpringApplication.run(Shop.class, args);
        System.out.println("The shop is open");
    }

    /** The usual case: Spring Boot creates the pool, and Seata's automatic proxy wraps it. */
    @Bean
    @Profile("default")
    Stock main(JdbcTemplate jdbc) {
        return () -> jdbc.update(Stock.TAKE);
    }
}
