package at_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

// A program that first locks a row and then reads other rows must see everything that was committed before it got the
// lock. So MySQL's snapshot must begin at the program's first plain SELECT, and not at a query of AT.
func TestLockingFirstShowsTheLatestRows(t *testing.T) {
	statements := map[string]string{
		"update": "UPDATE stock SET n = n WHERE id = 1", "delete": "DELETE FROM stock WHERE id = 3",
		"upsert": "INSERT INTO stock VALUES (1, 5, 'a') ON DUPLICATE KEY UPDATE n = n", "lock": "SELECT n FROM stock WHERE id = 1 FOR UPDATE",
		"insert": "INSERT INTO made (n) SELECT n FROM stock WHERE id = 1",
	}
	onMySQL(t, settings{}, append(stock, "CREATE TABLE made (id INTEGER AUTO_INCREMENT PRIMARY KEY, n INTEGER)"), func(t *testing.T, e *env) {
		each(t, e, statements, func(t *testing.T, _, statement string) {
			e.exec(t.Context(), "DROP TABLE IF EXISTS another") // the schemas are read again
			ctx, _ := e.global()
			tx, err := e.db.BeginTx(ctx, nil)
			require.NoError(t, err)
			_, err = tx.Exec(statement)
			require.NoError(t, err)
			e.run("UPDATE stock SET n = 99 WHERE id = 2")
			var n int
			require.NoError(t, tx.QueryRow("SELECT n FROM stock WHERE id = 2").Scan(&n))
			assert.Equal(t, 99, n)
			require.NoError(t, tx.Rollback())
		})
	})
}

// Other sessions may insert rows while an INSERT … SELECT waits. AT must not mistake those rows for the statement's
// own.
func TestRowsInsertedDuringAnInsertSelect(t *testing.T) {
	ddl := append(stock, "CREATE TABLE made (id INTEGER AUTO_INCREMENT PRIMARY KEY, n INTEGER)")
	onMySQL(t, settings{}, ddl, func(t *testing.T, e *env) {
		if e.dump("SELECT @@innodb_autoinc_lock_mode") != "2\n" {
			return // In other lock modes, other inserts wait for the statement.
		}
		other, err := e.plain.Begin()
		require.NoError(t, err)
		_, err = other.Exec("UPDATE stock SET n = 31 WHERE id = 3")
		require.NoError(t, err)
		ctx, x := e.global()
		done := make(chan error, 1)
		go func() {
			_, err := e.db.ExecContext(ctx, "INSERT INTO made (n) SELECT n FROM stock ORDER BY id")
			done <- err
		}()
		require.Eventually(t, func() bool {
			n, err := testenv.LockWaits(t.Context(), e.plain)
			return err == nil && n > 0
		}, patience, time.Millisecond)
		e.run("INSERT INTO made (n) VALUES (77)")
		require.NoError(t, other.Commit())
		require.NoError(t, <-done)
		assert.Equal(t, "10\n20\n31\n77\n", e.dump("SELECT n FROM made ORDER BY n"))
		e.tc.rollback(x)
		assert.Equal(t, "77\n", e.dump("SELECT n FROM made"))
	})
}
