package io.github.qiaotx.spring.http;

import io.github.qiaotx.spring.support.Proxies;
import java.util.Arrays;
import org.springframework.beans.factory.support.BeanDefinitionRegistry;
import org.springframework.beans.factory.support.RootBeanDefinition;
import org.springframework.context.annotation.ImportBeanDefinitionRegistrar;
import org.springframework.core.type.AnnotationMetadata;
import org.springframework.util.ClassUtils;

/**
 * Adds receipts to the clients that come from Spring Boot's builders. Spring Boot 4 has moved the interfaces of the
 * customizers to another package, so they are found by name and implemented by proxies.
 */
final class ClientCustomizers implements ImportBeanDefinitionRegistrar {
    @Override
    public void registerBeanDefinitions(AnnotationMetadata metadata, BeanDefinitionRegistry registry) {
        ClassLoader loader = getClass().getClassLoader();
        for (String where :
                Arrays.asList("org.springframework.boot.web.client", "org.springframework.boot.restclient")) {
            for (String name : Arrays.asList("RestTemplateCustomizer", "RestClientCustomizer")) {
                if (ClassUtils.isPresent(where + "." + name, loader)) {
                    Class<?> type = ClassUtils.resolveClassName(where + "." + name, loader);
                    registry.registerBeanDefinition("qiao" + name, customizer(type));
                }
            }
        }
    }

    private static <T> RootBeanDefinition customizer(Class<T> type) {
        T customizer = Proxies.create(
                type,
                (proxy, method, arguments) -> method.getName().equals("customize")
                        ? HttpClients.withReceipts(arguments[0])
                        : "Qiao's " + type.getSimpleName()); // toString
        return new RootBeanDefinition(type, () -> customizer);
    }
}
