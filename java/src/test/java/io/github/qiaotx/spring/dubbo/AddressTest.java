package io.github.qiaotx.spring.dubbo;

import static org.assertj.core.api.Assertions.assertThat;

import io.github.qiaotx.spring.receipt.Call;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvFileSource;
import org.junit.jupiter.params.provider.CsvSource;

class AddressTest {
    @ParameterizedTest
    @CsvFileSource(resources = "/escapes.csv", delimiter = '|')
    void escapesAsGoDoes(String name, String expected) {
        assertThat(Attachments.escape(name)).isEqualTo(expected);
    }

    @ParameterizedTest
    @CsvSource({
        ";via=order;to=stock%2Ftake, order, false",
        ";via=order;to=stock%2Ftake, facade, true",
        ";via=;to=stock%2Ftake, , false",
        ";via=;to=stock%2Ftake, facade, true",
        ";to=stock%2Ftake, order, false",
        ";via=order;to=facade%2Ftake, order, true",
        ";path=1., , false",
        ";path=1., facade, true",
    })
    void recognizesAForwardedCall(String parameters, String sender, boolean forwarded) {
        Call call = Call.parse("h:8091:42" + parameters).orElseThrow();
        assertThat(ProviderFilter.isForwarded(call, "stock/take", sender)).isEqualTo(forwarded);
    }
}
