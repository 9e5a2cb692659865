package qiao.plans;

import feign.Request;
import feign.Retryer;
import java.net.URI;
import java.time.Duration;
import java.util.concurrent.CompletableFuture;
import org.apache.dubbo.rpc.RpcContext;
import org.apache.seata.core.context.RootContext;
import org.apache.seata.core.exception.TransactionException;
import org.apache.seata.tm.api.GlobalTransactionContext;
import org.springframework.cloud.openfeign.EnableFeignClients;
import org.springframework.cloud.openfeign.FeignClient;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import org.springframework.context.annotation.Primary;
import org.springframework.http.client.SimpleClientHttpRequestFactory;
import org.springframework.stereotype.Component;
import org.springframework.web.bind.annotation.PostMapping;
import org.springframework.web.bind.annotation.RequestParam;
import org.springframework.web.client.RestClient;
import org.springframework.web.client.RestTemplate;

/** Adds the ways to call that a prefix of the address selects, such as feign+http://host. */
@Component
@Primary
class MoreCalls extends Calls {
    private final RestClient patientClient;
    private final RestClient impatientClient;
    private final Calls opaqueCalls;
    private final FeignRunner feign;
    private final RetryingFeignRunner retryingFeign;

    @FeignClient(name = "runner", url = "http://unused")
    interface FeignRunner {
        @PostMapping("/run")
        String run(URI address, Request.Options options, @RequestParam("plan") String plan);
    }

    @FeignClient(name = "retrying-runner", url = "http://unused", configuration = OneRetry.class)
    interface RetryingFeignRunner {
        @PostMapping("/run")
        String run(URI address, Request.Options options, @RequestParam("plan") String plan);
    }

    /** Makes Feign repeat a call once after a time-out. Feign does not repeat a call that gets an error status. */
    static class OneRetry {
        @Bean
        Retryer retryer() {
            return new Retryer.Default(1, 1, 2);
        }
    }

    @Configuration
    @EnableFeignClients
    static class Clients {
        @Bean
        RestClient patientClient(RestClient.Builder builder) {
            return builder.build();
        }

        @Bean
        RestClient impatientClient(RestClient.Builder builder) {
            return builder.requestFactory(requests(true)).build();
        }

        @Bean
        RestTemplate patientOpaqueTemplate() {
            return opaqueTemplate(false);
        }

        @Bean
        RestTemplate impatientOpaqueTemplate() {
            return opaqueTemplate(true);
        }

        /** Returns a template whose time-out the starter cannot learn, because its request factory is a subclass. */
        private static RestTemplate opaqueTemplate(boolean impatient) {
            var requests = new SimpleClientHttpRequestFactory() {};
            requests.setReadTimeout(timeoutMillis(impatient));
            return new RestTemplate(requests);
        }
    }

    MoreCalls(
            RestTemplate patientTemplate,
            RestTemplate impatientTemplate,
            RestTemplate patientOpaqueTemplate,
            RestTemplate impatientOpaqueTemplate,
            RestClient patientClient,
            RestClient impatientClient,
            FeignRunner feign,
            RetryingFeignRunner retryingFeign) {
        super(patientTemplate, impatientTemplate);
        this.patientClient = patientClient;
        this.impatientClient = impatientClient;
        this.opaqueCalls = new Calls(patientOpaqueTemplate, impatientOpaqueTemplate);
        this.feign = feign;
        this.retryingFeign = retryingFeign;
    }

    @Override
    Runner runnerAt(String address, boolean impatient) {
        int plus = address.indexOf('+');
        String at = address.substring(plus + 1);
        return switch (address.substring(0, plus + 1)) {
            case "feign+" -> plan -> feign.run(URI.create(at), options(impatient), plan);
            case "retryingfeign+" -> plan -> retryingFeign.run(URI.create(at), options(impatient), plan);
            case "opaque+" -> opaqueCalls.runnerAt(at, impatient);
            case "restclient+" -> plan -> post(impatient ? impatientClient : patientClient, at, plan);
            case "async+" -> plan -> callLater(at, impatient, plan).join();
            case "unawaited+" -> plan -> String.valueOf(callLater(at, impatient, plan));
            case "injvm+" -> reference("", impatient, false);
            case "rollback+" -> plan -> rollBack();
            default -> super.runnerAt(address, impatient);
        };
    }

    private static Request.Options options(boolean impatient) {
        Duration timeout = Duration.ofMillis(timeoutMillis(impatient));
        return new Request.Options(timeout, timeout, true);
    }

    private static String post(RestClient client, String address, String plan) {
        return client.post().uri(address + "/run?plan={plan}", plan).retrieve().body(String.class);
    }

    private CompletableFuture<String> callLater(String address, boolean impatient, String plan) {
        reference(address, impatient, true).run(plan);
        return RpcContext.getServiceContext().getCompletableFuture();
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
