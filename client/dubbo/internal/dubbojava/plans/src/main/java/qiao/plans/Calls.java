package qiao.plans;

import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import org.apache.dubbo.config.ReferenceConfig;
import org.springframework.stereotype.Component;
import org.springframework.web.client.RestTemplate;

/** Reaches other runners. */
@Component
class Calls {
    private static final int PATIENCE_MILLIS = 240_000;

    private final Map<String, Runner> references = new ConcurrentHashMap<>();
    private final RestTemplate rest;

    Calls(RestTemplate rest) {
        this.rest = rest;
    }

    /** An impatient reference has Dubbo's default time-out and retries. HTTP is always impatient. */
    Runner runnerAt(String address, boolean impatient) {
        if (address.startsWith("http:")) {
            return plan -> rest.postForObject(address + "/run?plan={plan}", null, String.class, plan);
        }
        return references.computeIfAbsent(address + impatient, unused -> refer(address, impatient));
    }

    private static Runner refer(String address, boolean impatient) {
        ReferenceConfig<Runner> reference = new ReferenceConfig<>();
        reference.setInterface(Runner.class);
        reference.setUrl(address);
        if (!impatient) {
            reference.setTimeout(PATIENCE_MILLIS);
            reference.setRetries(0);
        }
        return reference.get();
    }
}
