package io.github.qiaotx.spring.servlet;

import org.springframework.boot.autoconfigure.condition.ConditionalOnClass;
import org.springframework.boot.web.servlet.FilterRegistrationBean;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;

/** Adds receipts to the replies of a servlet container. */
@Configuration(proxyBeanMethods = false)
class ServletConfiguration {
    /**
     * Registers the filter after Spring Security, so that unauthorized requests cause no hazard reports, and before the
     * application's filters.
     */
    @Bean
    FilterRegistrationBean<ReceiptFilter> qiaoReceiptFilter() {
        FilterRegistrationBean<ReceiptFilter> registration = new FilterRegistrationBean<>(new ReceiptFilter());
        registration.setOrder(-1);
        return registration;
    }

    @Configuration(proxyBeanMethods = false)
    @ConditionalOnClass(name = "org.springframework.web.servlet.DispatcherServlet")
    static class Mvc {
        @Bean
        ReturnedBodies qiaoReturnedBodies() {
            return new ReturnedBodies();
        }

        @Bean
        ThrownExceptions qiaoThrownExceptions() {
            return new ThrownExceptions();
        }
    }
}
