package xa_test

import (
	"context"
	"database/sql/driver"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-sql-driver/mysql"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource/xa"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/protocol"
)

// failoverConnector connects to a primary, and simulates a failover when term is incremented. Sessions from an earlier
// term are then on a read-only server, which receives the new primary's writes late.
type failoverConnector struct {
	driver.Connector
	term atomic.Int64
	// aurora simulates Aurora, which has no binary log, and whose readers set only innodb_read_only.
	aurora bool
}

func (f *failoverConnector) Connect(ctx context.Context) (driver.Conn, error) {
	c, err := f.Connector.Connect(ctx)
	if err != nil {
		return nil, err
	}
	return formerConn{c.(modernConn), f, f.term.Load()}, nil
}

type formerConn struct {
	modernConn
	primary *failoverConnector
	term    int64
}

func (c formerConn) ExecContext(ctx context.Context, query string, args []driver.NamedValue) (driver.Result, error) {
	if c.term != c.primary.term.Load() && (strings.HasPrefix(query, "XA COMMIT") || strings.HasPrefix(query, "XA ROLLBACK")) {
		return nil, &mysql.MySQLError{Number: 1397, Message: "XAER_NOTA: Unknown XID"} // takes precedence over error 1290 (read-only)
	}
	return c.modernConn.ExecContext(ctx, query, args)
}

func (c formerConn) QueryContext(ctx context.Context, query string, args []driver.NamedValue) (driver.Rows, error) {
	readOnly := "@@read_only"
	if c.primary.aurora {
		readOnly = "@@innodb_read_only"
		query = strings.NewReplacer("@@log_bin", "0", "aurora_version", "version").Replace(query)
	}
	query = strings.ReplaceAll(query, "@@log_bin", "1")
	if c.term != c.primary.term.Load() {
		query = strings.NewReplacer("XA RECOVER", "SELECT 1 FROM DUAL WHERE FALSE", readOnly, "1", "@@hostname", "'former'").Replace(query)
	}
	return c.modernConn.QueryContext(ctx, query, args)
}

// A former primary that has not received a branch yet reports it as not found. That must not count as proof that the
// branch is committed.
func TestAFormerPrimaryDoesNotKnowTheBranch(t *testing.T) { testFormerPrimary(t, false) }

func TestAnAuroraReaderDoesNotKnowTheBranch(t *testing.T) { testFormerPrimary(t, true) }

func testFormerPrimary(t *testing.T, aurora bool) {
	testenv.Together(t, partsOnMySQL(testenv.MySQLServers(), xa.Config{}, func(t *testing.T, e *env) {
		servers := &failoverConnector{Connector: e.inner, aurora: aurora}
		e.inner = servers
		own := e.reopen(xa.Config{Hold: -1})
		servers.term.Add(1) // the phase-two pool keeps a session from before the failover
		ctx, x := own.beginGlobal()
		own.change(ctx, 1, 5)
		status, err := own.connector.Resource().Commit(t.Context(), own.onlyBranch(x))
		require.ErrorContains(t, err, "it is not the primary")
		require.Equal(t, protocol.BranchPhaseTwoCommitFailedRetryable, status)
		own.commit(x)
		require.Equal(t, "105 100 100", e.balances())
		own.requireClean()
	}))
}

// A server that was made read-only still lets open transactions prepare, although the new primary has already received
// the end of its log.
func TestAFormerPrimaryPrepares(t *testing.T) {
	testenv.Together(t, partsOnMySQL(testenv.MySQLServers(), xa.Config{}, func(t *testing.T, e *env) {
		servers := &failoverConnector{Connector: e.inner}
		e.inner = servers
		own := e.reopen(xa.Config{})
		ctx, x := own.beginGlobal()
		tx, err := own.db.BeginTx(ctx, nil)
		require.NoError(t, err)
		_, err = tx.ExecContext(ctx, "UPDATE account SET balance = 0")
		require.NoError(t, err)
		servers.term.Add(1)
		require.ErrorIs(t, tx.Commit(), xa.ErrOutcomeUnknown)
		require.Equal(t, protocol.BranchUnknown, own.tc.reported(own.onlyBranch(x).ID))
		require.Eventually(t, func() bool {
			status, err := own.connector.Resource().Rollback(t.Context(), own.onlyBranch(x))
			return err == nil && status == protocol.BranchPhaseTwoRollbacked
		}, testTimeout, time.Millisecond)
		require.Equal(t, "100 100 100", e.balances())
		own.requireClean()
	}))
}

// rewritingConnector is a connector that applies rewrite to each query before sending it.
type rewritingConnector struct {
	driver.Connector
	rewrite func(query string) string
}

func (r rewritingConnector) Connect(ctx context.Context) (driver.Conn, error) {
	c, err := r.Connector.Connect(ctx)
	if err != nil {
		return nil, err
	}
	return rewritingConn{c.(modernConn), r.rewrite}, nil
}

type rewritingConn struct {
	modernConn
	rewrite func(query string) string
}

func (c rewritingConn) QueryContext(ctx context.Context, query string, args []driver.NamedValue) (driver.Rows, error) {
	return c.modernConn.QueryContext(ctx, c.rewrite(query), args)
}

// withReadSplitting simulates a proxy that sends reads to a replica, unless they lock rows.
func withReadSplitting(c driver.Connector) driver.Connector {
	return rewritingConnector{c, func(query string) string {
		query = strings.ReplaceAll(query, "@@log_bin", "1")
		if strings.HasPrefix(query, "SELECT") && !strings.HasSuffix(query, "FOR UPDATE") {
			query = strings.NewReplacer("@@read_only", "1", "@@hostname", "'replica'", "CONNECTION_ID()", "1", "WHERE id = ", "WHERE id = -").Replace(query)
		}
		return query
	}}
}

// XA's queries about the server and its sessions must reach the primary.
func TestBehindAProxyThatSplitsReads(t *testing.T) {
	testenv.Together(t, partsOnMySQL(testenv.MySQLServers(), xa.Config{}, func(t *testing.T, e *env) {
		e.inner = withReadSplitting(e.inner)
		own := e.reopen(xa.Config{})
		other := e.reopen(xa.Config{})
		ctx, x := own.beginGlobal()
		own.change(ctx, 1, 5)
		own.commit(x)
		require.Equal(t, "105 100 100", e.balances())
		ctx, x = own.beginGlobal()
		tx, err := own.db.BeginTx(ctx, nil)
		require.NoError(t, err)
		_, err = tx.ExecContext(ctx, "UPDATE account SET balance = 0")
		require.NoError(t, err)
		status, err := other.connector.Resource().Rollback(t.Context(), own.onlyBranch(x))
		require.ErrorContains(t, err, "XAER_NOTA")
		require.Equal(t, protocol.BranchPhaseTwoRollbackFailedXAERNOTARetryable, status, "it may still be prepared")
		require.NoError(t, tx.Rollback())
		own.requireClean()
	}))
}

// asReplica makes the server behind c look like a read-only replica.
func asReplica(c driver.Connector) driver.Connector {
	return rewritingConnector{c, strings.NewReplacer("@@read_only", "1", "@@log_bin", "1").Replace}
}

// A branch that only reads may run on a replica. The server must then not be mistaken for a former primary.
func TestReadingOnAReplica(t *testing.T) {
	testenv.Together(t, partsOnMySQL(testenv.MySQLServers(), xa.Config{}, func(t *testing.T, e *env) {
		e.inner = asReplica(e.inner)
		own := e.reopen(xa.Config{})
		ctx, x := own.beginGlobal()
		tx, err := own.db.BeginTx(ctx, nil)
		require.NoError(t, err)
		var balance int
		require.NoError(t, tx.QueryRowContext(ctx, "SELECT balance FROM account WHERE id = 1").Scan(&balance))
		require.NoError(t, tx.Commit())
		own.commit(x)
		own.requireClean()
	}))
}

// The session of phase one is still open on a server that has become read-only. The branch is not listed there, but the
// coordinator must still retry its phase-two request.
func TestAFormerPrimaryStillHasTheSession(t *testing.T) {
	e := openMySQL(t, testenv.MySQLServer{Name: "MySQL", Database: testenv.MySQL}, xa.Config{})
	ctx, x := e.beginGlobal()
	tx, err := e.db.BeginTx(ctx, nil)
	require.NoError(t, err)
	e.inner = asReplica(e.inner)
	status, err := e.reopen(xa.Config{}).connector.Resource().Rollback(t.Context(), e.onlyBranch(x))
	require.NoError(t, tx.Rollback())
	require.ErrorContains(t, err, "it is not the primary")
	require.Equal(t, protocol.BranchPhaseTwoRollbackFailedRetryable, status)
}
