package io.github.qiaotx.spring.http;

import io.github.qiaotx.spring.SupportedSeata;
import org.springframework.beans.factory.config.BeanPostProcessor;
import org.springframework.boot.autoconfigure.AutoConfiguration;
import org.springframework.boot.autoconfigure.condition.ConditionalOnClass;
import org.springframework.boot.autoconfigure.condition.ConditionalOnWebApplication;
import org.springframework.boot.web.client.RestClientCustomizer;
import org.springframework.boot.web.client.RestTemplateCustomizer;
import org.springframework.boot.web.servlet.FilterRegistrationBean;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Conditional;
import org.springframework.context.annotation.Configuration;

/** Adds receipts to the HTTP server and clients that the application has. */
@AutoConfiguration
@Conditional(SupportedSeata.class)
@ConditionalOnClass(name = "org.springframework.web.client.RestClient")
public class HttpAutoConfiguration {
    @Bean
    static BeanPostProcessor qiaoHttpClients() {
        return ReceiptInterceptor.forBeans();
    }

    @Bean
    RestTemplateCustomizer qiaoRestTemplateCustomizer() {
        return ReceiptInterceptor::addTo;
    }

    @Bean
    RestClientCustomizer qiaoRestClientCustomizer() {
        return ReceiptInterceptor::addTo;
    }

    @Configuration(proxyBeanMethods = false)
    @ConditionalOnClass(name = "feign.Capability")
    static class Feign {
        @Bean
        ReceiptCapability qiaoFeignCapability() {
            return new ReceiptCapability();
        }
    }

    @Configuration(proxyBeanMethods = false)
    @ConditionalOnWebApplication(type = ConditionalOnWebApplication.Type.SERVLET)
    static class Servlet {
        /** It follows Spring Security, so that strangers cause no reports, and precedes the application's filters. */
        @Bean
        FilterRegistrationBean<ReceiptFilter> qiaoReceiptFilter() {
            var registration = new FilterRegistrationBean<>(new ReceiptFilter());
            registration.setOrder(-1);
            return registration;
        }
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
