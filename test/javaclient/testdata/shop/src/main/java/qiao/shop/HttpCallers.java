package qiao.shop;

import java.net.URI;
import java.util.List;
import org.springframework.boot.restclient.RestTemplateBuilder;
import org.springframework.cloud.openfeign.FeignClient;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import org.springframework.web.bind.annotation.PostMapping;
import org.springframework.web.bind.annotation.RequestBody;
import org.springframework.web.client.RestTemplate;

/** The HTTP clients that every stack has. */
@Configuration
public class HttpCallers {
    /** The URI of each call replaces the annotation's. */
    @FeignClient(name = "shop", url = "http://127.0.0.1")
    public interface OtherShop {
        @PostMapping("/steps")
        String run(URI shop, @RequestBody List<Step> steps);
    }

    @Bean
    Caller feign(OtherShop shop) {
        return (address, steps) -> shop.run(URI.create("http://" + address), steps);
    }

    @Bean
    Caller restTemplate(RestTemplateBuilder builder) {
        RestTemplate template = builder.build();
        return (address, steps) -> template.postForObject("http://" + address + "/steps", steps, String.class);
    }
}
