package qiao.shop;

import org.apache.seata.config.ConfigurationFactory;
import org.springframework.boot.ApplicationArguments;
import org.springframework.boot.ApplicationRunner;
import org.springframework.boot.autoconfigure.condition.ConditionalOnProperty;
import org.springframework.stereotype.Component;

/** Tells the test when a change in Nacos has reached Seata's listeners. */
@Component
@ConditionalOnProperty(name = "seata.config.type", havingValue = "nacos")
public class CentreChanges implements ApplicationRunner {
    @Override
    public void run(ApplicationArguments arguments) {
        ConfigurationFactory.getInstance()
                .addConfigListener(
                        "transport.enableRmClientBatchSendRequest",
                        change -> System.out.println("The centre has set merging to " + change.getNewValue()));
    }
}
