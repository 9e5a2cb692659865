package qiao.plans;

import java.net.URI;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import org.apache.dubbo.config.ReferenceConfig;
import org.apache.dubbo.rpc.RpcContext;
import org.apache.seata.core.context.RootContext;
import org.apache.seata.core.exception.TransactionException;
import org.apache.seata.tm.api.GlobalTransactionContext;
import org.springframework.cloud.openfeign.EnableFeignClients;
import org.springframework.cloud.openfeign.FeignClient;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import org.springframework.context.annotation.Primary;
import org.springframework.stereotype.Component;
import org.springframework.web.bind.annotation.PostMapping;
import org.springframework.web.bind.annotation.RequestParam;
import org.springframework.web.client.RestClient;
import org.springframework.web.client.RestTemplate;

/** Adds the ways to call that a prefix of the address selects, such as feign+http://host. */
@Component
@Primary
class MoreCalls extends Calls {
    private static final int PATIENCE_MILLIS = 240_000;

    private final Map<String, Runner> references = new ConcurrentHashMap<>();
    private final RestClient restClient;
    private final FeignRunner feign;

    @FeignClient(name = "runner", url = "http://unused")
    interface FeignRunner {
        @PostMapping("/run")
        String run(URI address, @RequestParam("plan") String plan);
    }

    @Configuration
    @EnableFeignClients
    static class Clients {
        @Bean
        RestClient restClient(RestClient.Builder builder) {
            return builder.build();
        }
    }

    MoreCalls(RestTemplate rest, RestClient restClient, FeignRunner feign) {
        super(rest);
        this.restClient = restClient;
        this.feign = feign;
    }

    @Override
    Runner runnerAt(String address, boolean impatient) {
        int plus = address.indexOf('+');
        String at = address.substring(plus + 1);
        return switch (address.substring(0, plus + 1)) {
            case "feign+" -> plan -> feign.run(URI.create(at), plan);
            case "restclient+" -> plan -> post(at, plan);
            case "async+" -> plan -> callLater(at, plan).join();
            case "unawaited+" -> plan -> String.valueOf(callLater(at, plan));
            case "injvm+" -> references.computeIfAbsent(address, unused -> refer(null, false));
            case "rollback+" -> plan -> rollBack();
            default -> super.runnerAt(address, impatient);
        };
    }

    private String post(String address, String plan) {
        return restClient.post().uri(address + "/run?plan={plan}", plan).retrieve().body(String.class);
    }

    private CompletableFuture<String> callLater(String address, String plan) {
        references.computeIfAbsent(address, unused -> refer(address, true)).run(plan);
        return RpcContext.getServiceContext().getCompletableFuture();
    }

    /** Without an address, Dubbo calls the provider in this process. */
    private static Runner refer(String address, boolean async) {
        ReferenceConfig<Runner> reference = new ReferenceConfig<>();
        reference.setInterface(Runner.class);
        reference.setUrl(address);
        reference.setAsync(async);
        reference.setTimeout(PATIENCE_MILLIS);
        return reference.get();
    }

    private static String rollBack() {
        try {
            GlobalTransactionContext.reload(RootContext.getXID()).rollback();
        } catch (TransactionException e) {
            throw new IllegalStateException(e);
        }
        return "done";
    }
}
