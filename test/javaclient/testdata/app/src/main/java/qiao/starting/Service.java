package qiao.starting;

import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;

/** Starts, and ends at once. */
@SpringBootApplication
public class Service {
    public static void main(String[] args) {
        System.exit(SpringApplication.exit(SpringApplication.run(Service.class, args)));
    }
}
