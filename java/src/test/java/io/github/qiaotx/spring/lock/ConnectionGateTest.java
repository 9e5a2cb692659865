package io.github.qiaotx.spring.lock;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;
import static org.awaitility.Awaitility.await;
import static org.mockito.Mockito.mock;
import static org.mockito.Mockito.verify;
import static org.mockito.Mockito.when;

import java.sql.Connection;
import java.sql.SQLException;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;

/** A caller that is kept at the gate by mistake ends its test by the time-out, which is below the gate's own. */
@Timeout(25)
class ConnectionGateTest {
    private static final Set<String> ROW = Set.of("stock:1");

    private final ConnectionGate gate = new ConnectionGate(() -> 3);
    private final CompletableFuture<Boolean> endOfWaits = new CompletableFuture<>();

    @AfterEach
    void endWaits() {
        endOfWaits.complete(true);
    }

    private Connection enter(String xid) throws Throwable {
        return gate.enter(xid, () -> mock(Connection.class));
    }

    /** Returns once the caller has its connection, or is blocked. */
    private CompletableFuture<Connection> arrive(String xid, Action<Connection> checkout) {
        CompletableFuture<Connection> entered = new CompletableFuture<>();
        Thread caller = new Thread(() -> {
            try {
                entered.complete(gate.enter(xid, checkout));
            } catch (Throwable e) {
                entered.completeExceptionally(e);
            }
        });
        caller.start();
        await().until(() -> entered.isDone() || caller.getState() == Thread.State.TIMED_WAITING);
        return entered;
    }

    private CompletableFuture<Connection> arrive(String xid) {
        return arrive(xid, () -> mock(Connection.class));
    }

    private void startWaiting(String xid) {
        CompletableFuture<Boolean> started = new CompletableFuture<>();
        new Thread(() -> gate.whileWaiting(xid, ROW, () -> started.complete(true) && endOfWaits.join())).start();
        started.join();
    }

    @Test
    void givesTheWholePoolWhileNobodyWaits() throws Throwable {
        enter("a");
        enter("b");
        assertThat(arrive("c")).isCompleted();
    }

    @Test
    void keepsTheLastConnectionWhileAStatementWaits() throws Throwable {
        enter("a");
        startWaiting("a");
        Connection other = enter("b");
        var first = arrive("c");
        var second = arrive("d");
        assertThat(first).isNotDone();

        gate.leave(other);
        first.get();
        assertThat(second).isNotDone();

        endWaits();
        second.get();
    }

    @Test
    void letsTheHolderAndNestedTransactionsPass() throws Throwable {
        gate.granted("holder", ROW);
        gate.granted("other", Set.of("stock:2"));
        enter("a");
        enter("b");
        startWaiting("a");
        assertThat(arrive("other")).isNotDone();
        assertThat(arrive("holder")).isCompleted();
        assertThat(arrive("b")).isCompleted();
    }

    @Test
    void returnsAConnectionThatCameAfterTheGateHadClosed() throws Throwable {
        enter("a");
        enter("b");
        Connection last = mock(Connection.class);
        var late = arrive("c", () -> {
            startWaiting("a");
            return last;
        });
        assertThat(late).isNotDone();
        verify(last).close();
    }

    @Test
    void refusesTheWaitThatWouldLeaveNoConnection() throws Throwable {
        gate.granted("holder", ROW);
        Connection holders = enter("holder");
        enter("a");
        enter("b");
        startWaiting("a");
        assertThat(gate.whileWaiting("b", ROW, () -> true)).isEmpty();

        gate.leave(holders);
        assertThat(gate.whileWaiting("b", ROW, () -> true)).contains(true);
    }

    @Test
    void countsNoFailedCheckoutAndNoConnectionThatWasClosedUnseen() throws Throwable {
        when(enter("a").isClosed()).thenReturn(true);
        enter("b");
        startWaiting("b");
        assertThatThrownBy(() -> gate.enter("c", () -> {
                    throw new SQLException("refused");
                }))
                .hasMessage("refused");
        assertThat(arrive("d")).isCompleted();
    }
}
