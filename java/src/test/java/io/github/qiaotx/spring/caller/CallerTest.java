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
    private static final long POLLING = 300;

    private long now;

    private Caller withTimeout(long timeout) {
        return new Caller(timeout, Caller.queueLimit(timeout, false), () -> now);
    }

    @ParameterizedTest
    @CsvSource({
        "1000, 0, 500", // half of a short time-out is left for the work
        "3000, 0, 2000", // and one second of a long one
        "3000, 500, 1500",
        "1000, 400, 300", // as long as Seata polls
        "1000, 800, 100", // but not until the caller gives up
        "200, 0, 180",
        "1000, 5000, 300" // a job that its caller has left runs as it does without the starter
    })
    void aWaitEndsBeforeTheCallerGivesUp(long timeout, long elapsed, long expected) {
        now = elapsed;
        assertThat(withTimeout(timeout).allowedWait(POLLING)).isEqualTo(expected);
    }

    @Test
    void anUnknownTimeoutAllowsALongWaitOnlyInACheckedTransaction() {
        assertThat(Caller.of(UNKNOWN, NEVER, false).allowedWait(POLLING)).isEqualTo(POLLING);
        assertThat(Caller.of(UNKNOWN, NEVER, true).allowedWait(POLLING)).isEqualTo(NEVER);
        assertThat(Caller.of(UNKNOWN, NEVER, false).hasGivenUp()).isFalse();
    }

    @Test
    void theLimitOfCallersFurtherUpApplies() {
        assertThat(Caller.of(NEVER, 0, true).allowedWait(POLLING)).isEqualTo(POLLING);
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
        answered.rollBackIfLate("a", () -> inTime.complete(true));
        answered.answered();

        CompletableFuture<Boolean> late = new CompletableFuture<>();
        withTimeout(1100).rollBackIfLate("b", () -> late.complete(true));
        late.get();
        assertThat(inTime).isNotDone();
    }
}
