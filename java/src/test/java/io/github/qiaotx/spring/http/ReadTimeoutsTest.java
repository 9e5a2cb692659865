package io.github.qiaotx.spring.http;

import static org.assertj.core.api.Assertions.assertThat;

import io.github.qiaotx.spring.caller.Caller;
import java.io.IOException;
import java.net.URI;
import java.util.List;
import org.junit.jupiter.api.Test;
import org.springframework.http.HttpMethod;
import org.springframework.http.client.ClientHttpRequestFactory;
import org.springframework.http.client.InterceptingClientHttpRequestFactory;
import org.springframework.http.client.JdkClientHttpRequestFactory;
import org.springframework.http.client.SimpleClientHttpRequestFactory;

class ReadTimeoutsTest {
    private static long timeoutOf(ClientHttpRequestFactory factory) throws IOException {
        return ReadTimeouts.of(new InterceptingClientHttpRequestFactory(factory, List.of())
                .createRequest(URI.create("http://stock.invalid/take"), HttpMethod.POST));
    }

    @Test
    void readsTheFactoriesOfTheJdk() throws IOException {
        var simple = new SimpleClientHttpRequestFactory();
        var jdk = new JdkClientHttpRequestFactory();
        assertThat(List.of(timeoutOf(simple), timeoutOf(jdk))).containsOnly(Caller.NEVER);
        simple.setReadTimeout(700);
        jdk.setReadTimeout(700);
        assertThat(List.of(timeoutOf(simple), timeoutOf(jdk))).containsOnly(700L);
    }

    @Test
    void knowsNothingOfAnyOther() throws IOException {
        assertThat(timeoutOf(new SimpleClientHttpRequestFactory() {})).isEqualTo(Caller.UNKNOWN);
    }
}
