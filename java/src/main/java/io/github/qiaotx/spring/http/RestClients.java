package io.github.qiaotx.spring.http;

import org.springframework.web.client.RestClient;

/** The part of {@link HttpClients} that needs Spring 6.1. With an older Spring, this class is never loaded. */
final class RestClients {
    private RestClients() {}

    static Object withReceipts(Object client) {
        if (client instanceof RestClient.Builder) {
            ((RestClient.Builder) client).requestInterceptors(ReceiptInterceptor::addTo);
            return client;
        }
        // Only Spring's own implementation is copied. A copy of a custom implementation or of a mock would lose its
        // behaviour.
        if (client.getClass().getName().equals("org.springframework.web.client.DefaultRestClient")) {
            return ((RestClient) client)
                    .mutate()
                    .requestInterceptors(ReceiptInterceptor::addTo)
                    .build();
        }
        return client;
    }
}
