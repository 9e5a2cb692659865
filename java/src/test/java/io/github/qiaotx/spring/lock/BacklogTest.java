package io.github.qiaotx.spring.lock;

import static org.assertj.core.api.Assertions.assertThat;

import io.github.qiaotx.spring.lock.Backlog.Place;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;

@Timeout(25)
class BacklogTest {
    private static final Set<String> ROW = Set.of("stock:1");
    private static final long LONG = 60_000;

    private final Backlog backlog = new Backlog();

    @Test
    void onlyTheFrontOfEachLineGoesToTheCoordinator() throws Exception {
        Place first = backlog.join(ROW);
        Place second = backlog.join(ROW);
        assertThat(backlog.join(Set.of("stock:2")).awaitFront(1, LONG, LONG)).isPositive();
        var waiting = CompletableFuture.supplyAsync(() -> second.awaitFront(1, LONG, LONG));
        assertThat(first.awaitFront(1, LONG, LONG)).isPositive();
        assertThat(waiting).isNotDone();
        first.leave(true);
        assertThat(waiting.get()).isPositive();
    }

    @Test
    void aWaitEndsWithItsLimitOrWhenTheLineStandsStill() {
        backlog.join(ROW);
        assertThat(backlog.join(ROW).awaitFront(1, LONG, 10)).isZero();
        assertThat(backlog.join(ROW).awaitFront(1, 10, LONG)).isZero();
    }

    @Test
    void onlyAGrantGivesTheLineNewTime() {
        Place refused = backlog.join(ROW);
        Place granted = backlog.join(ROW);
        Place last = backlog.join(ROW);
        assertThat(last.awaitFront(1, 1000, LONG)).isZero();
        refused.leave(false);
        assertThat(last.awaitFront(2, 1000, LONG)).isZero();
        granted.leave(true);
        assertThat(last.awaitFront(1, 1000, LONG)).isPositive();
    }
}
