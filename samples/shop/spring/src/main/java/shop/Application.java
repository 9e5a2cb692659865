package shop;

import org.apache.dubbo.config.spring.context.annotation.EnableDubbo;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;

/**
 * The order or the stock service, by the active profile, as an ordinary Spring Boot application in AT mode. Dubbo keeps
 * its defaults: a call has one second, and is then repeated up to twice.
 */
@SpringBootApplication
@EnableDubbo
public class Application {
    public static void main(String[] args) {
        SpringApplication.run(Application.class, args);
    }
}
