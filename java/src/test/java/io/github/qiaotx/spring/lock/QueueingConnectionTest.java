package io.github.qiaotx.spring.lock;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;
import static org.mockito.ArgumentMatchers.any;
import static org.mockito.ArgumentMatchers.anyBoolean;
import static org.mockito.ArgumentMatchers.eq;
import static org.mockito.Mockito.RETURNS_DEEP_STUBS;
import static org.mockito.Mockito.doReturn;
import static org.mockito.Mockito.doThrow;
import static org.mockito.Mockito.inOrder;
import static org.mockito.Mockito.mock;
import static org.mockito.Mockito.never;
import static org.mockito.Mockito.spy;
import static org.mockito.Mockito.times;
import static org.mockito.Mockito.verify;
import static org.mockito.Mockito.when;

import io.github.qiaotx.spring.lock.LockQueue.Holder;
import java.sql.Connection;
import java.sql.SQLException;
import java.sql.Savepoint;
import java.sql.Statement;
import java.time.Duration;
import java.util.List;
import java.util.Set;
import org.apache.seata.core.context.GlobalLockConfigHolder;
import org.apache.seata.core.context.RootContext;
import org.apache.seata.core.model.GlobalLockConfig;
import org.apache.seata.rm.datasource.ConnectionProxy;
import org.apache.seata.rm.datasource.StatementProxy;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.mockito.ArgumentCaptor;
import org.mockito.InOrder;

class QueueingConnectionTest {
    private static final String DELETE = "DELETE FROM stock WHERE id = 1";
    private static final Set<String> ROW = Set.of("stock:1");

    private final LockQueue queue = mock(LockQueue.class);
    private final ConnectionProxy seata = mock(ConnectionProxy.class, RETURNS_DEEP_STUBS);
    private final Statement seatasStatement = mock(StatementProxy.class);
    private final ConnectionGate gate = new ConnectionGate(() -> 10);
    private final RowFinder finder = spy(new RowFinder(gate));
    private final Connection connection = QueueingConnection.wrap(seata, finder, new Reservation(queue, gate), gate);

    @BeforeEach
    void begin() throws Throwable {
        RootContext.bind("tc:8091:1");
        when(seata.getDbType()).thenReturn("mysql");
        when(seata.createStatement()).thenReturn(seatasStatement);
        when(seata.getContext().hasLockKey()).thenReturn(true);
        when(queue.available()).thenReturn(true);
        when(queue.reserve(any(), any(), any(), anyBoolean())).thenReturn(true);
        when(queue.finish(any(), any())).thenCallRealMethod();
        doReturn(ROW).when(finder).find(any(), any(), any(), any());
    }

    @AfterEach
    void end() {
        RootContext.unbind();
        GlobalLockConfigHolder.remove();
    }

    private void delete() throws SQLException {
        connection.createStatement().executeUpdate(DELETE);
    }

    private void verifyReservations(int count) {
        verify(queue, times(count)).reserve(any(), any(), any(), anyBoolean());
    }

    @Test
    void keepsItsTurnFromTheStatementUntilAfterTheCommit() throws SQLException {
        delete();
        delete();
        connection.rollback(mock(Savepoint.class));
        connection.commit();

        InOrder order = inOrder(queue, seata, seatasStatement);
        order.verify(queue).reserve(any(), eq(ROW), eq(Duration.ZERO), eq(false));
        order.verify(seatasStatement, times(2)).executeUpdate(DELETE);
        order.verify(seata).commit();
        order.verify(queue).release(any());
        verify(queue).release(any());
        verifyReservations(1);
    }

    @Test
    void namesEachLocalTransactionAnew() throws SQLException {
        delete();
        connection.setAutoCommit(true);
        delete();
        connection.close();

        ArgumentCaptor<Holder> holders = ArgumentCaptor.forClass(Holder.class);
        verify(queue, times(2)).release(holders.capture());
        assertThat(holders.getAllValues()).doesNotHaveDuplicates();
    }

    @Test
    void releasesAfterAFailedCommit() throws SQLException {
        SQLException failure = new SQLException("conflict");
        doThrow(failure).when(seata).commit();
        delete();
        assertThatThrownBy(connection::commit).isSameAs(failure);
        verify(queue).release(any());
    }

    @Test
    void releasesAtOnceIfTheFirstWriteHasChangedNothing() throws SQLException {
        when(seata.getContext().hasLockKey()).thenReturn(false);
        delete();
        verify(queue).release(any());
    }

    @Test
    void keepsARowThatItHasReadForUpdate() throws SQLException {
        when(seata.getContext().hasLockKey()).thenReturn(false);
        connection.createStatement().execute("SELECT * FROM stock WHERE id = 1 FOR UPDATE");
        delete();
        verify(queue, never()).release(any());
    }

    @Test
    void givesUpItsRowsWhenItIsRefusedAndRunsTheStatement() throws SQLException {
        delete();
        doReturn(Set.of("stock:2")).when(finder).find(any(), any(), any(), any());
        when(seata.getContext().inGlobalTransaction()).thenReturn(true);
        when(queue.reserve(any(), any(), any(), anyBoolean())).thenReturn(false);
        delete();
        delete();

        InOrder order = inOrder(queue, seatasStatement);
        order.verify(queue).reserve(any(), eq(Set.of("stock:2")), eq(Reservation.WAIT), eq(true));
        order.verify(queue).release(any());
        order.verify(seatasStatement, times(2)).executeUpdate(DELETE);
        verifyReservations(3);
    }

    @Test
    void runsStatementsWhoseRowsCannotBeFound() throws SQLException {
        doThrow(new IllegalStateException()).when(finder).find(any(), any(), any(), any());
        delete();
        delete();
        verify(seatasStatement, times(2)).executeUpdate(DELETE);
        verify(finder).find(any(), any(), any(), any());
        verifyReservations(0);
    }

    @Test
    void doesNotQueueOutsideOfAGlobalTransaction() throws SQLException {
        RootContext.unbind();
        delete();
        verifyReservations(0);
    }

    @Test
    void doesNotQueueWithoutTheCapability() throws SQLException {
        when(queue.available()).thenReturn(false);
        delete();
        verifyReservations(0);
    }

    @Test
    void doesNotQueueIfTheApplicationWantsNoRetries() throws SQLException {
        GlobalLockConfig noRetries = new GlobalLockConfig();
        noRetries.setLockRetryTimes(0);
        GlobalLockConfigHolder.setAndReturnPrevious(noRetries);
        delete();
        verifyReservations(0);
    }

    @Test
    void statementsEqualOnlyThemselves() throws SQLException {
        Statement statement = connection.createStatement();
        List<Statement> open = List.of(connection.createStatement(), statement);
        assertThat(open.indexOf(statement)).isEqualTo(1);
    }
}
