package at_test

import (
	"context"
	"database/sql/driver"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/go-sql-driver/mysql"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/protocol"
)

// failedOver is a connector that simulates failovers. Connections from an earlier term behave like a former primary,
// which no longer accepts writes.
type failedOver struct {
	driver.Connector
	term atomic.Int64
}

func (f *failedOver) Connect(ctx context.Context) (driver.Conn, error) {
	c, err := f.Connector.Connect(ctx)
	return formerConn{faultyConn{c, new(faulty)}, f, f.term.Load()}, err
}

type formerConn struct {
	faultyConn
	primary *failedOver
	term    int64
}

func (c formerConn) Prepare(query string) (driver.Stmt, error) {
	if c.term != c.primary.term.Load() {
		return nil, &mysql.MySQLError{Number: 1290, Message: "The server is running with the --read-only option"}
	}
	return c.faultyConn.Prepare(query)
}

// Connections to a former primary stay open. Phase two must drop them, or it would retry there forever while the rows
// stay locked.
func TestPhaseTwoLeavesAFormerPrimary(t *testing.T) {
	wrap := func(c driver.Connector) driver.Connector { return &failedOver{Connector: c} }
	onMySQL(t, settings{wrap: wrap}, stock, func(t *testing.T, e *env) {
		e.db.SetMaxIdleConns(-1) // The application is responsible for dropping its own connections.
		before := e.dump(allStock)
		for _, commit := range []bool{false, true} {
			ctx, x := e.global()
			e.exec(ctx, "UPDATE stock SET n = n + 1")
			b := e.tc.branchesOf(x)[0]
			e.inner.(*failedOver).term.Add(1)
			if commit {
				status, err := e.tc.resources[b.ResourceID].Commit(t.Context(), b)
				require.ErrorContains(t, err, "--read-only")
				require.Equal(t, protocol.BranchPhaseTwoCommitFailedRetryable, status)
				e.tc.commit(x)
				require.NotEqual(t, before, e.dump(allStock))
			} else {
				status, err := e.tc.resources[b.ResourceID].Rollback(t.Context(), b)
				require.ErrorContains(t, err, "--read-only")
				require.Equal(t, protocol.BranchPhaseTwoRollbackFailedRetryable, status)
				e.tc.rollback(x)
				require.Equal(t, before, e.dump(allStock))
			}
		}
		e.requireClean("stock")
	})
}

// grouped is a connector that simulates a member of a replication group. waited is set when a statement would wait for
// the other members.
type grouped struct {
	driver.Connector
	waited atomic.Bool
}

func (g *grouped) Connect(ctx context.Context) (driver.Conn, error) {
	c, err := g.Connector.Connect(ctx)
	return &groupedConn{Conn: c, group: g}, err
}

type groupedConn struct {
	driver.Conn
	group *grouped
	waits bool
}

func (c *groupedConn) ExecContext(ctx context.Context, query string, args []driver.NamedValue) (driver.Result, error) {
	if query == "START TRANSACTION" && c.waits {
		c.group.waited.Store(true)
	}
	if before, _, found := strings.Cut(query, "group_replication_consistency = "); found { // The test server does not know this setting.
		c.waits = true
		query = strings.TrimSuffix(before, ", ")
		if query == "SET " {
			query = "DO 1"
		}
	}
	return c.Conn.(driver.ExecerContext).ExecContext(ctx, query, args)
}

// A migration on another member may be waiting for the local transaction, so the local transaction must not wait for
// the migration.
func TestALocalTransactionDoesNotWaitForOtherMembers(t *testing.T) {
	wrap := func(c driver.Connector) driver.Connector { return &grouped{Connector: c} }
	onMySQL(t, settings{wrap: wrap}, stock, func(t *testing.T, e *env) {
		if e.connector.Resource().Schemas() == nil {
			return // MariaDB has no such groups
		}
		group := e.inner.(*grouped)
		ctx, x := e.global()
		tx, err := e.db.BeginTx(ctx, nil)
		require.NoError(t, err)
		group.waited.Store(false)
		for _, statement := range []string{"UPDATE stock SET n = n + 1", "DELETE FROM stock WHERE id = 1"} {
			_, err = tx.ExecContext(ctx, statement)
			require.NoError(t, err)
		}
		require.False(t, group.waited.Load())
		require.NoError(t, tx.Commit())
		e.tc.rollback(x)
		require.True(t, group.waited.Load(), "phase two waits")
	})
}
