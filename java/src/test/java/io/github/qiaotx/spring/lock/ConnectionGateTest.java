package io.github.qiaotx.spring.lock;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;
import static org.awaitility.Awaitility.await;
import static org.mockito.Mockito.mock;
import static org.mockito.Mockito.verify;
import static org.mockito.Mockito.when;

import java.sql.Connection;
import java.sql.SQLException;
import java.util.ArrayList;
import java.util.List;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;

/** A caller that is kept at the gate by mistake ends its test by the time-out, which is below its patience. */
@Timeout(25)
@SuppressWarnings("FutureReturnValueIgnored") // most tests do not care how a wait ends
class ConnectionGateTest {
    private static final Set<String> ROW = Set.of("stock:1");

    private static final long PATIENCE = 60_000;

    private int poolSize = 3;
    private long maxDelay = PATIENCE;
    private final ConnectionGate gate = new ConnectionGate(() -> poolSize, () -> maxDelay);
    private final CompletableFuture<Boolean> endOfWaits = new CompletableFuture<>();

    @AfterEach
    void endWaits() {
        endOfWaits.complete(true);
    }

    private Connection enter(String xid) throws Throwable {
        return gate.enter(xid, PATIENCE, () -> mock(Connection.class));
    }

    /** Returns once the caller has its connection, or is blocked. */
    private CompletableFuture<Connection> arrive(String xid, Action<Connection> checkout) {
        CompletableFuture<Connection> entered = new CompletableFuture<>();
        Thread caller = new Thread(() -> {
            try {
                entered.complete(gate.enter(xid, PATIENCE, checkout));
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

    /** Returns once a statement that cannot give its connection back waits for the row. */
    private CompletableFuture<WaitResult> startWaiting(String xid) {
        CompletableFuture<Boolean> started = new CompletableFuture<>();
        CompletableFuture<Boolean> answer = endOfWaits.copy();
        CompletableFuture<WaitResult> result = new CompletableFuture<>();
        new Thread(() -> result.complete(gate.awaitRows(
                                xid,
                                ROW,
                                () -> started.complete(true) && answer.join(),
                                () -> answer.complete(false),
                                false)
                        .orElseThrow()))
                .start();
        started.join();
        return result;
    }

    private Optional<WaitResult> awaitBriefly(String xid, Set<String> rows, boolean canGiveBack) {
        return gate.awaitRows(xid, rows, () -> true, () -> {}, canGiveBack);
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
        assertThat(awaitBriefly("b", ROW, false)).contains(WaitResult.REFUSED);

        gate.leave(holders);
        assertThat(awaitBriefly("b", ROW, false)).contains(WaitResult.GRANTED);
    }

    @Test
    void waitersBeyondHalfOfThePoolGiveTheirConnectionsBackIfTheyCan() {
        poolSize = 4;
        startWaiting("a");
        assertThat(awaitBriefly("b", ROW, true)).contains(WaitResult.GRANTED);
        startWaiting("b");
        assertThat(awaitBriefly("c", ROW, true)).isEmpty();
    }

    @Test
    void aTransactionThatIsHeldBackForTooLongGetsHalfOfThePoolFreed() throws Throwable {
        poolSize = 4;
        maxDelay = 50;
        List<CompletableFuture<WaitResult>> waits = new ArrayList<>();
        for (String xid : List.of("a", "b", "c")) {
            enter(xid);
            waits.add(startWaiting(xid));
        }
        gate.leave(gate.enter("impatient", 1, () -> mock(Connection.class)));
        assertThat(waits).noneMatch(CompletableFuture::isDone);

        var patient = arrive("d");
        assertThat(waits.get(2).get()).isEqualTo(WaitResult.CUT_SHORT);
        patient.get();
        assertThat(waits.subList(0, 2)).noneMatch(CompletableFuture::isDone);
        assertThat(awaitBriefly("d", ROW, false)).contains(WaitResult.CUT_SHORT);
        assertThat(awaitBriefly("unrelated", Set.of("stock:2"), false)).contains(WaitResult.GRANTED);
    }

    @Test
    void countsNoFailedCheckoutAndNoConnectionThatWasClosedUnseen() throws Throwable {
        when(enter("a").isClosed()).thenReturn(true);
        enter("b");
        startWaiting("b");
        assertThatThrownBy(() -> gate.enter("c", PATIENCE, () -> {
                    throw new SQLException("refused");
                }))
                .hasMessage("refused");
        assertThat(arrive("d")).isCompleted();
    }
}
