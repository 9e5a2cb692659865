package io.github.qiaotx.spring.lock;

import io.github.qiaotx.spring.SupportedSeata;
import org.springframework.beans.factory.config.BeanPostProcessor;
import org.springframework.boot.autoconfigure.AutoConfiguration;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Conditional;

/** Adds the queue to the data sources that Seata proxies. */
@AutoConfiguration
@Conditional(SupportedSeata.class)
public final class LockQueueAutoConfiguration {
    private LockQueueAutoConfiguration() {}

    @Bean
    static BeanPostProcessor qiaoLockQueuePostProcessor() {
        return new DataSourcePostProcessor(new LockQueue());
    }
}
