// Package ormtest checks that the calls of an ORM work in global transactions, on real databases. The tests of each ORM
// sample describe their calls in a [Suite].
//
// The suite runs each call three times: on the plain driver, in a global transaction that commits, and in a global
// transaction that rolls back. The commit must give the same result and the same rows as the plain driver. The rollback
// must leave the rows unchanged.
package ormtest

import (
	"cmp"
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

// Suite describes the calls to test for one ORM. DB is the type of the ORM's database handle, such as *gorm.DB.
type Suite[DB any] struct {
	// On lists the servers that support the suite's tables, separated by spaces, as in "MySQL MariaDB". Empty means all
	// servers.
	On string
	// PostgreSQL is the name of the driver to use for PostgreSQL. Empty means pgx.
	PostgreSQL string
	// Open returns the ORM's handle for db. server is the name of the database server, such as "MySQL".
	Open func(db *sql.DB, server string) (DB, error)
	// Prepare creates the tables and the initial rows. It runs outside of global transactions.
	Prepare func(ctx context.Context, db DB) error
	Calls   []Call[DB]
	// Counter names a column that is only added to or subtracted from, as
	// "table.column". If Debit is set, it must subtract amount from that column in
	// one row, and the suite then also tests concurrent debits.
	Counter string
	Debit   func(ctx context.Context, db DB, amount int) error
}

// Call is one use of the ORM, in one or more statements.
type Call[DB any] struct {
	Name string
	// On lists the servers that support the call, separated by spaces. Empty means all servers.
	On string
	// Do makes the call and returns its result. The database contains the rows from Prepare, and possibly the changes
	// of earlier calls.
	Do func(ctx context.Context, db DB) (answer any, err error)
}

// Run runs the suite on all databases at the same time.
func (s Suite[DB]) Run(t *testing.T) {
	parts := map[string]func(*testing.T){}
	for _, server := range []string{MariaDB, MySQL, PostgreSQL, SQLite} {
		if s.On != "" && !listContains(s.On, server) {
			continue
		}
		parts[server] = func(t *testing.T) { s.runOnServer(t, server) }
	}
	testenv.Together(t, parts)
}

// runOnServer runs the suite on one database server.
func (s Suite[DB]) runOnServer(t *testing.T, server string) {
	if s.Debit != nil {
		t.Run("counter", func(t *testing.T) { s.testConcurrentDebits(t, server) })
	}
	e := New(t)
	e.postgreSQLDriver = cmp.Or(s.PostgreSQL, e.postgreSQLDriver)
	open := func(d *Database) testDatabase[DB] {
		handle, err := s.Open(d.DB, server)
		require.NoError(t, err)
		require.NoError(t, s.Prepare(datasource.AllowLocal(t.Context()), handle))
		return testDatabase[DB]{d, handle}
	}
	// Each call runs on three databases. The first is never part of a global transaction. On the second, every global
	// transaction commits, and on the third, every one rolls back.
	plain := open(e.Plain(t, server))
	commits := open(e.Database(t, server))
	rollsBack := open(e.Database(t, server))
	for _, call := range s.Calls {
		if call.On != "" && !listContains(call.On, server) {
			continue
		}
		t.Run(call.Name, func(t *testing.T) {
			result, err := call.Do(t.Context(), plain.handle)
			require.NoError(t, err, "outside of global transactions")
			t.Run("commit", func(t *testing.T) {
				commits.checkCommit(t, e, call, comparableJSON(t, result))
				assert.Equal(t, maskVolatile(plain.Rows(t)), maskVolatile(commits.Rows(t)), "the rows")
			})
			t.Run("rollback", func(t *testing.T) { rollsBack.checkRollback(t, e, call) })
		})
	}
}

// listContains reports whether a space-separated list contains word.
func listContains(list, word string) bool { return strings.Contains(" "+list+" ", " "+word+" ") }

// testDatabase is a database under test, together with the ORM's handle for it.
type testDatabase[DB any] struct {
	*Database
	handle DB
}

// checkCommit runs a call in a global transaction, and checks that its result is want. If the transaction fails,
// checkCommit repeats the call outside of a global transaction, so that later calls find the same rows as on the plain
// driver.
func (s testDatabase[DB]) checkCommit(t *testing.T, e *Environment, call Call[DB], want string) {
	t.Helper()
	err := e.Run(t, func(ctx context.Context) error {
		result, err := call.Do(ctx, s.handle)
		if err != nil {
			return err
		}
		assert.Equal(t, want, comparableJSON(t, result), "the answer")
		return nil
	}, s.Database)
	if !assert.NoError(t, err) {
		_, err := call.Do(datasource.AllowLocal(t.Context()), s.handle)
		require.NoError(t, err)
	}
}

var errOnPurpose = errors.New("roll back on purpose")

// checkRollback runs a call in a global transaction that rolls back, and checks that all rows are restored.
func (s testDatabase[DB]) checkRollback(t *testing.T, e *Environment, call Call[DB]) {
	t.Helper()
	before := s.Rows(t)
	err := e.Run(t, func(ctx context.Context) error {
		if _, err := call.Do(ctx, s.handle); err != nil {
			return err
		}
		return errOnPurpose
	}, s.Database)
	assert.ErrorIs(t, err, errOnPurpose)
	assert.Equal(t, before, s.Rows(t), "the rows")
}

// comparableJSON formats a call's result as JSON for comparison. Values that differ between runs, such as timestamps, are masked.
func comparableJSON(t *testing.T, result any) string {
	t.Helper()
	encoded, err := json.MarshalIndent(result, "", " ")
	require.NoError(t, err)
	return maskVolatile(string(encoded))
}
