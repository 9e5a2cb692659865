package qiao.plans;

import java.io.IOException;
import java.io.PrintStream;
import org.apache.dubbo.config.spring.context.annotation.EnableDubbo;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.context.annotation.Bean;
import org.springframework.web.client.RestTemplate;

/** A service with Seata's own client and nothing of Qiao's. It says when it serves, and ends with its input. */
@SpringBootApplication
@EnableDubbo
public class Service {
    public static void main(String[] args) throws IOException {
        PrintStream answers = System.out;
        System.setOut(System.err); // where the logs belong
        var context = SpringApplication.run(Service.class, args);
        answers.println("{\"ready\":true}");
        answers.flush();
        System.in.readAllBytes();
        System.exit(SpringApplication.exit(context));
    }

    @Bean
    RestTemplate patientTemplate() {
        return new RestTemplate(Calls.requests(false));
    }

    @Bean
    RestTemplate impatientTemplate() {
        return new RestTemplate(Calls.requests(true));
    }
}
