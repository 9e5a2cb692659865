package qiao.shop;

import java.util.List;
import org.springframework.http.MediaType;
import org.springframework.stereotype.Component;
import org.springframework.web.client.RestClient;

/** Calls with RestClient, which exists from Spring Boot 3.2 on. */
@Component("restClient")
public class RestClientCaller implements Caller {
    private final RestClient client;

    RestClientCaller(RestClient.Builder builder) {
        client = builder.build();
    }

    @Override
    public void call(String address, List<Step> steps) {
        client.post()
                .uri("http://" + address + "/steps")
                .contentType(MediaType.APPLICATION_JSON)
                .body(steps)
                .retrieve()
                .body(String.class);
    }
}
