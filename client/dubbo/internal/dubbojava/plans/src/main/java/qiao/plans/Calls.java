package qiao.plans;

import java.util.List;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import org.apache.dubbo.config.ReferenceConfig;
import org.springframework.http.client.ClientHttpRequestFactory;
import org.springframework.http.client.SimpleClientHttpRequestFactory;
import org.springframework.stereotype.Component;
import org.springframework.web.client.RestTemplate;

/** Reaches other runners. An impatient call has Dubbo's default time-out, and over Dubbo its default retries. */
@Component
class Calls {
    private static final int PATIENCE_MILLIS = 240_000;
    private static final int DUBBO_TIMEOUT_MILLIS = 1000;

    private final Map<List<?>, Runner> references = new ConcurrentHashMap<>();
    private final RestTemplate patientTemplate;
    private final RestTemplate impatientTemplate;

    Calls(RestTemplate patientTemplate, RestTemplate impatientTemplate) {
        this.patientTemplate = patientTemplate;
        this.impatientTemplate = impatientTemplate;
    }

    static int timeoutMillis(boolean impatient) {
        return impatient ? DUBBO_TIMEOUT_MILLIS : PATIENCE_MILLIS;
    }

    static ClientHttpRequestFactory requests(boolean impatient) {
        var requests = new SimpleClientHttpRequestFactory();
        requests.setReadTimeout(timeoutMillis(impatient));
        return requests;
    }

    Runner runnerAt(String address, boolean impatient) {
        if (address.startsWith("http:")) {
            RestTemplate rest = impatient ? impatientTemplate : patientTemplate;
            return plan -> rest.postForObject(address + "/run?plan={plan}", null, String.class, plan);
        }
        return reference(address, impatient, false);
    }

    /** With an empty address, Dubbo calls the provider in this process. */
    Runner reference(String address, boolean impatient, boolean async) {
        return references.computeIfAbsent(List.of(address, impatient, async), unused -> {
            ReferenceConfig<Runner> reference = new ReferenceConfig<>();
            reference.setInterface(Runner.class);
            reference.setUrl(address);
            reference.setAsync(async);
            if (!impatient) {
                reference.setTimeout(PATIENCE_MILLIS);
                reference.setRetries(0);
            }
            return reference.get();
        });
    }
}
