package io.github.qiaotx.spring.caller;

import static io.github.qiaotx.spring.caller.Caller.NEVER;
import static io.github.qiaotx.spring.caller.Caller.UNKNOWN;
import static org.assertj.core.api.Assertions.assertThat;

import java.util.concurrent.CompletableFuture;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;

class CallerTest {
    private long now;

    private Caller withTimeout(long timeout) {
        return new Caller(timeout, NEVER, NEVER, false, () -> now);
    }

    @ParameterizedTest
    @CsvSource({
        "1000, 0, 500", // half of a short time-out is left for the work
        "3000, 0, 2000", // and one second of a long one
        "3000, 500, 1500",
        "1000, 800, 0"
    })
    void aWaitEndsBeforeTheCallerGivesUp(long timeout, long elapsed, long expected) {
        now = elapsed;
        assertThat(withTimeout(timeout).timeToQueue()).isEqualTo(expected);
    }

    @Test
    void anUnknownTimeoutAllowsAWaitOnlyInACheckedTransaction() {
        assertThat(Caller.of(UNKNOWN).timeToQueue()).isZero();
        assertThat(Caller.of(UNKNOWN).hasGivenUp()).isFalse();
        assertThat(Caller.of(UNKNOWN, NEVER, NEVER, true).timeToQueue()).isEqualTo(NEVER);
    }

    @Test
    void theLimitsOfCallersFurtherUpApply() {
        Caller caller = new Caller(3000, 400, 800, true, () -> now);
        now = 100;
        assertThat(caller.timeToQueue()).isEqualTo(300);
        assertThat(caller.timeToReply()).isEqualTo(700);
        now = 900;
        assertThat(caller.hasGivenUp()).as("the direct caller still waits").isFalse();
    }

    @ParameterizedTest
    @CsvSource({
        "0, 950, false",
        "200, 800, false",
        "200, 1100, true", // it would have been in time
        "200, 5000, false", // a long job
        "400, 5000, true" // Seata would have failed it
    })
    void blamesTheQueueOnlyForALatenessThatItHasCaused(long delay, long elapsed, boolean expected) {
        Caller caller = withTimeout(1000);
        caller.addDelay(delay);
        now = elapsed;
        assertThat(caller.isLateBecauseOfDelay()).isEqualTo(expected);
    }

    @Test
    void aCallerWhoseReplyHasBegunHasNotGivenUp() {
        Caller caller = withTimeout(1000);
        now = 999;
        assertThat(caller.hasGivenUp()).isFalse();
        now = 1000;
        assertThat(caller.hasGivenUp()).isTrue();
        caller.answered();
        assertThat(caller.hasGivenUp()).isFalse();
    }

    @Test
    @Timeout(60)
    void rollsBackOnlyIfTheReplyIsLate() throws Exception {
        CompletableFuture<Boolean> inTime = new CompletableFuture<>();
        Caller answered = withTimeout(1000);
        answered.whenLate(() -> inTime.complete(true));
        answered.answered();

        CompletableFuture<Boolean> late = new CompletableFuture<>();
        withTimeout(1100).whenLate(() -> late.complete(true));
        late.get();
        assertThat(inTime).isNotDone();
    }
}
