package io.github.qiaotx.spring;

import static org.assertj.core.api.Assertions.assertThat;

import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

class SupportedSeataTest {
    @Test
    void servesTheReleaseThatItIsBuiltWith() {
        assertThat(SupportedSeata.problem()).isEmpty();
    }

    @ParameterizedTest
    @ValueSource(strings = {"2.0.0", "2.7.0", "2.10.0", "3.1.0"})
    void namesAnUntestedRelease(String version) {
        assertThat(SupportedSeata.problem(version, "3.3.13"))
                .hasValueSatisfying(problem -> assertThat(problem).contains(version));
    }

    @ParameterizedTest
    @ValueSource(strings = {"2.7.18", "3.1.12", "4.0.0"})
    void namesAnUnsupportedSpringBoot(String version) {
        assertThat(SupportedSeata.problem("2.6.0", version))
                .hasValueSatisfying(problem -> assertThat(problem).contains(version));
    }
}
