package qiao.boot;

import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.nio.charset.StandardCharsets;
import java.util.Map;
import javax.sql.DataSource;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.boot.jdbc.DataSourceBuilder;
import org.springframework.context.support.GenericApplicationContext;
import org.springframework.core.NestedExceptionUtils;

/**
 * A Spring Boot service with the default settings of Seata's starter, of the pool and of the drivers. Each argument is the URL of a
 * data source, and the name of its bean. It reads a command from each line of its input, and answers with a line.
 */
@SpringBootApplication
public class Service {
    public static void main(String[] urls) throws Exception {
        PrintStream answers = System.out;
        System.setOut(System.err); // where the logs belong
        var application = new SpringApplication(Service.class);
        application.addInitializers(context -> {
            for (String url : urls) {
                ((GenericApplicationContext) context).registerBean(url, DataSource.class, () -> DataSourceBuilder.create().url(url).build());
            }
        });
        var context = application.run();
        var json = new ObjectMapper();
        answers.println("{\"ready\":true}");
        var in = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        for (String line = in.readLine(); line != null; line = in.readLine()) {
            Map<String, String> answer;
            try {
                answer = context.getBean(Commands.class).run(json.readTree(line));
            } catch (Exception e) {
                answer = Map.of("error", e + " <- " + NestedExceptionUtils.getRootCause(e));
            }
            answers.println(json.writeValueAsString(answer));
        }
        System.exit(0);
    }
}
