package qiao.contract;

import com.google.protobuf.StringValue;
import io.grpc.CallOptions;
import io.grpc.Channel;
import io.grpc.ManagedChannelBuilder;
import io.grpc.stub.ClientCalls;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import org.apache.dubbo.config.ReferenceConfig;
import org.apache.seata.integration.grpc.interceptor.client.ClientTransactionInterceptor;
import org.springframework.stereotype.Component;
import org.springframework.web.client.RestTemplate;

/** Calls other services. A URL's scheme selects the transport. */
@Component
class Clients {
    private static final String GRPC = "grpc://";

    private final Map<String, Runner> byUrl = new ConcurrentHashMap<>();
    private final RestTemplate rest;

    Clients(RestTemplate rest) {
        this.rest = rest;
    }

    void call(String url, String id) {
        byUrl.computeIfAbsent(url, this::connect).run(id);
    }

    private Runner connect(String url) {
        if (url.startsWith("http://")) {
            return id -> rest.postForObject(url + "/run?id={id}", null, String.class, id);
        }
        if (url.startsWith(GRPC)) {
            Channel channel = ManagedChannelBuilder.forTarget(url.substring(GRPC.length()))
                    .usePlaintext()
                    .intercept(new ClientTransactionInterceptor())
                    .build();
            return id -> ClientCalls.blockingUnaryCall(channel, GrpcServer.RUN, CallOptions.DEFAULT, StringValue.of(id)).getValue();
        }
        ReferenceConfig<Runner> reference = new ReferenceConfig<>();
        reference.setInterface(Runner.class);
        reference.setUrl(url);
        return reference.get();
    }
}
