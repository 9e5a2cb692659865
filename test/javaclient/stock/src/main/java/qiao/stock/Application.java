package qiao.stock;

import java.io.PrintStream;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.boot.web.servlet.context.ServletWebServerApplicationContext;

/**
 * An ordinary service with the profile mybatis or jpa, which knows nothing of Qiao's starter. Once it serves, it writes
 * its port to standard output; it ends at the end of its input.
 */
@SpringBootApplication
public class Application {
    public static void main(String[] args) throws Exception {
        PrintStream answers = System.out;
        System.setOut(System.err); // where the logs belong
        var context = (ServletWebServerApplicationContext) SpringApplication.run(Application.class, args);
        answers.println("{\"ready\":true,\"port\":" + context.getWebServer().getPort() + "}");
        answers.flush();
        System.in.readAllBytes();
        System.exit(SpringApplication.exit(context));
    }
}
