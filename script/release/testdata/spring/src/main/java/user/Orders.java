package user;

import org.apache.seata.spring.annotation.GlobalTransactional;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.boot.autoconfigure.jdbc.DataSourceAutoConfiguration;

/** Commits one transaction, and ends. It names nothing of Qiao. */
@SpringBootApplication(exclude = DataSourceAutoConfiguration.class)
public class Orders {
    public static void main(String[] args) {
        var context = SpringApplication.run(Orders.class, args);
        context.getBean(Orders.class).place("order-4711");
        System.exit(SpringApplication.exit(context));
    }

    @GlobalTransactional
    public void place(String number) {}
}
