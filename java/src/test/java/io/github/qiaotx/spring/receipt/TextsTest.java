package io.github.qiaotx.spring.receipt;

import static org.assertj.core.api.Assertions.assertThat;

import java.util.Objects;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvFileSource;
import org.junit.jupiter.params.provider.ValueSource;

class TextsTest {
    @ParameterizedTest
    @CsvFileSource(resources = "/receipts.csv", delimiter = '|')
    void readsAndWritesReceiptsAsGoDoes(String text, int room, String expected) {
        assertThat(Receipt.parse("42", text)
                        .map(receipt -> receipt.encode(room))
                        .orElse("none"))
                .isEqualTo(expected);
    }

    @ParameterizedTest
    @CsvFileSource(resources = "/calls.csv", delimiter = '|')
    void readsCallsAsGoDoes(String text, String path, boolean checked) {
        Call call = Call.parse(text).orElseThrow();
        assertThat(call.xid()).isEqualTo("h:8091:42");
        assertThat(call.path()).isEqualTo(Objects.toString(path, ""));
        assertThat(call.checked()).isEqualTo(checked);
    }

    @ParameterizedTest
    @ValueSource(strings = {"", ";path=1.", "h:8091:x;checked=1", "a b:1:2"})
    void aCallNeedsAnXid(String text) {
        assertThat(Call.parse(text)).isEmpty();
    }
}
