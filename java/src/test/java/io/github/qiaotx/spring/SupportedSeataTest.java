package io.github.qiaotx.spring;

import static io.github.qiaotx.spring.SupportedSeata.Artifact.APACHE;
import static io.github.qiaotx.spring.SupportedSeata.Artifact.IO_SEATA;
import static org.assertj.core.api.Assertions.assertThat;

import java.util.Optional;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.ValueSource;

class SupportedSeataTest {
    private static Optional<String> misfit() {
        return Optional.of("a missing method");
    }

    @Test
    void servesTheReleaseThatItIsBuiltWith() {
        assertThat(SupportedSeata.problem()).isEmpty();
        assertThat(SupportedSeata.untested()).isEmpty();
    }

    @ParameterizedTest
    @CsvSource({"APACHE,2.1.0,3.0.13", "APACHE,2.6.0,4.1.0", "IO_SEATA,1.6.1,2.7.18", "IO_SEATA,2.0.0,3.5.6"})
    void servesTheTestedReleasesWithoutLookingAtThem(SupportedSeata.Artifact artifact, String seata, String boot) {
        assertThat(artifact.problem(seata, boot, SupportedSeataTest::misfit)).isEmpty();
        assertThat(artifact.untested(seata, boot)).isEmpty();
    }

    @ParameterizedTest
    @ValueSource(strings = {"2.7.0", "2.10.0-SNAPSHOT", "3.1.0", "unknown"})
    void servesANewerSeataIfItFits(String version) {
        assertThat(APACHE.problem(version, "3.3.13", Optional::empty)).isEmpty();
        assertThat(APACHE.untested(version, "3.3.13")).contains("Seata " + version);
        assertThat(APACHE.problem(version, "3.3.13", SupportedSeataTest::misfit).orElseThrow())
                .contains(version, "a missing method");
    }

    @Test
    void warnsOfANewerSpringBoot() {
        assertThat(APACHE.problem("2.6.0", "5.0.0", SupportedSeataTest::misfit)).isEmpty();
        assertThat(APACHE.untested("2.6.0", "5.0.0")).contains("Spring Boot 5.0.0");
    }

    @Test
    void namesAReleaseThatIsTooOld() {
        assertThat(APACHE.problem("2.6.0", "2.7.18", SupportedSeataTest::misfit).orElseThrow())
                .contains("Spring Boot 3.0", "2.7.18");
        assertThat(IO_SEATA.problem("1.5.2", "2.7.18", SupportedSeataTest::misfit)
                        .orElseThrow())
                .contains("Seata 1.6", "1.5.2");
    }
}
