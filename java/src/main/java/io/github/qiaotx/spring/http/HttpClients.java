package io.github.qiaotx.spring.http;

import org.springframework.beans.factory.config.BeanPostProcessor;
import org.springframework.util.ClassUtils;
import org.springframework.web.client.RestTemplate;

/** Adds the {@link ReceiptInterceptor} to the HTTP clients that are beans, however they were built. */
final class HttpClients implements BeanPostProcessor {
    private static final boolean HAS_REST_CLIENT =
            ClassUtils.isPresent("org.springframework.web.client.RestClient", HttpClients.class.getClassLoader());

    @Override
    public Object postProcessAfterInitialization(Object bean, String name) {
        return withReceipts(bean);
    }

    /** Adds the interceptor to a client or a builder, in place if possible. Any other object is returned unchanged. */
    static Object withReceipts(Object client) {
        if (client instanceof RestTemplate) {
            ReceiptInterceptor.addTo(((RestTemplate) client).getInterceptors());
            return client;
        }
        return HAS_REST_CLIENT ? RestClients.withReceipts(client) : client;
    }
}
