package io.github.qiaotx.spring;

import io.github.qiaotx.spring.seata.Coordinator;
import org.apache.seata.tm.TransactionManagerHolder;
import org.slf4j.LoggerFactory;
import org.springframework.beans.factory.SmartInitializingSingleton;
import org.springframework.beans.factory.config.BeanFactoryPostProcessor;
import org.springframework.beans.factory.config.BeanPostProcessor;
import org.springframework.boot.autoconfigure.AutoConfiguration;
import org.springframework.boot.autoconfigure.condition.ConditionalOnProperty;
import org.springframework.boot.context.properties.EnableConfigurationProperties;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Conditional;
import org.springframework.context.annotation.Configuration;
import org.springframework.core.env.Environment;

/** Adds receipts and business keys to the transactions that Seata's client begins, or says why it cannot. */
@AutoConfiguration
@ConditionalOnProperty(name = "seata.enabled", matchIfMissing = true)
@EnableConfigurationProperties(QiaoProperties.class)
public class QiaoAutoConfiguration {
    @Bean
    SmartInitializingSingleton qiaoSeataCheck(QiaoProperties properties) {
        return () -> SupportedSeata.problem().ifPresent(problem -> {
            failIfChecked(properties, problem);
            LoggerFactory.getLogger(getClass()).warn("Qiao's starter does nothing, because {}", problem);
        });
    }

    private static void failIfChecked(QiaoProperties properties, String problem) {
        if (properties.checked()) {
            throw new IllegalStateException("qiao.checked is set, but Qiao's starter cannot work, because " + problem);
        }
    }

    @Configuration(proxyBeanMethods = false)
    @Conditional(SupportedSeata.class)
    static class Transactions {
        /** It runs before the application's beans are made, which may begin transactions. */
        @Bean
        static BeanFactoryPostProcessor qiaoTransactionManager(Environment environment) {
            return beans -> {
                var current = TransactionManagerHolder.get();
                // In tests, several applications share Seata's client.
                var seata = current instanceof ReceiptTransactionManager earlier ? earlier.seata() : current;
                boolean checked = QiaoProperties.of(environment).checked();
                TransactionManagerHolder.set(new ReceiptTransactionManager(seata, checked));
            };
        }

        @Bean
        static BeanPostProcessor qiaoTransactionalMethods(Environment environment) {
            return new TransactionalMethods(QiaoProperties.of(environment).businessKey());
        }

        /** Seata's client has connected by then. If it could not, a checked transaction fails at its begin. */
        @Bean
        SmartInitializingSingleton qiaoCoordinatorCheck(QiaoProperties properties) {
            return () -> Coordinator.problem().ifPresent(problem -> failIfChecked(properties, problem));
        }
    }
}
