package io.github.qiaotx.spring.http;

import io.github.qiaotx.spring.receipt.Call;
import io.github.qiaotx.spring.receipt.OutgoingCall;
import io.github.qiaotx.spring.receipt.Receipt;
import java.io.IOException;
import java.io.InputStream;
import java.util.List;
import java.util.Optional;
import org.apache.seata.core.context.RootContext;
import org.springframework.beans.factory.config.BeanPostProcessor;
import org.springframework.core.Ordered;
import org.springframework.http.HttpHeaders;
import org.springframework.http.HttpRequest;
import org.springframework.http.HttpStatusCode;
import org.springframework.http.client.ClientHttpRequestExecution;
import org.springframework.http.client.ClientHttpRequestInterceptor;
import org.springframework.http.client.ClientHttpResponse;
import org.springframework.http.client.support.HttpRequestWrapper;
import org.springframework.web.client.RestClient;
import org.springframework.web.client.RestTemplate;

/**
 * Sends the XID with the calls of {@code RestTemplate} and {@code RestClient}, and takes their receipts. It comes first,
 * since the interceptors behind one that retries do not see the last reply.
 */
final class ReceiptInterceptor implements ClientHttpRequestInterceptor, Ordered {
    static void addTo(RestTemplate template) {
        addTo(template.getInterceptors());
    }

    static RestClient.Builder addTo(RestClient.Builder builder) {
        return builder.requestInterceptors(ReceiptInterceptor::addTo);
    }

    private static void addTo(List<ClientHttpRequestInterceptor> interceptors) {
        if (interceptors.stream().noneMatch(ReceiptInterceptor.class::isInstance)) {
            interceptors.add(0, new ReceiptInterceptor());
        }
    }

    /** Returns a post-processor for the clients that are beans, however they were built. */
    static BeanPostProcessor forBeans() {
        return new BeanPostProcessor() {
            @Override
            public Object postProcessAfterInitialization(Object bean, String name) {
                if (bean instanceof RestTemplate template) {
                    addTo(template);
                } else if (bean instanceof RestClient.Builder builder) {
                    addTo(builder);
                } else if (bean instanceof RestClient client && isSprings(client)) {
                    return addTo(client.mutate()).build();
                }
                return bean;
            }
        };
    }

    /** A copy of an application's own implementation, or of a mock, would lose its behaviour. */
    private static boolean isSprings(RestClient client) {
        return client.getClass().getName().equals("org.springframework.web.client.DefaultRestClient");
    }

    @Override
    public int getOrder() {
        return HIGHEST_PRECEDENCE;
    }

    @Override
    public ClientHttpResponse intercept(HttpRequest request, byte[] body, ClientHttpRequestExecution execution)
            throws IOException {
        HttpHeaders headers = request.getHeaders();
        Optional<OutgoingCall> begun = HttpCalls.begin(
                request.getMethod().name(), request.getURI().toString(), headers.getFirst(RootContext.KEY_XID));
        if (begun.isEmpty()) {
            return execution.execute(request, body);
        }
        OutgoingCall call = begun.get();
        headers.set(RootContext.KEY_XID, call.xid());
        headers.set(Call.HEADER, call.header());
        try {
            ClientHttpResponse response = execution.execute(new OneXid(request), body);
            HttpCalls.settle(
                    call,
                    response.getStatusCode().value(),
                    response.getHeaders().get(Receipt.HEADER));
            return new Watched(response, call);
        } catch (IOException | RuntimeException e) {
            call.failed();
            throw e;
        }
    }

    /** Spring Cloud Alibaba's interceptor adds the XID again, and a proxy may join the two into an invalid one. */
    private static final class OneXid extends HttpRequestWrapper {
        OneXid(HttpRequest request) {
            super(request);
        }

        @Override
        public HttpHeaders getHeaders() {
            return new HttpHeaders(super.getHeaders()) {
                @Override
                public void add(String name, String value) {
                    if (!RootContext.KEY_XID.equalsIgnoreCase(name)) {
                        super.add(name, value);
                    }
                }
            };
        }
    }

    private record Watched(ClientHttpResponse response, OutgoingCall call) implements ClientHttpResponse {
        @Override
        public InputStream getBody() throws IOException {
            return HttpCalls.watch(call, response.getBody());
        }

        @Override
        public HttpHeaders getHeaders() {
            return response.getHeaders();
        }

        @Override
        public HttpStatusCode getStatusCode() throws IOException {
            return response.getStatusCode();
        }

        @Override
        public String getStatusText() throws IOException {
            return response.getStatusText();
        }

        @Override
        public void close() {
            response.close();
        }
    }
}
