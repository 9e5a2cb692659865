package testenv_test

import (
	"database/sql"
	"testing"
	"time"

	_ "github.com/go-sql-driver/mysql"
	_ "github.com/jackc/pgx/v5/stdlib"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

// The session counts show the current state even if they are polled frequently, and they include only the caller's
// database.
func TestSessionsAreSeenAtOnce(t *testing.T) {
	parts := map[string]func(*testing.T){"PostgreSQL": func(t *testing.T) {
		sessionsAreSeen(t, "pgx", testenv.PostgreSQL(t), testenv.PostgreSQL(t))
	}}
	for _, server := range testenv.MySQLServers() {
		parts[server.Name] = func(t *testing.T) { sessionsAreSeen(t, "mysql", server.Database(t), server.Database(t)) }
	}
	testenv.Together(t, parts)
}

func sessionsAreSeen(t *testing.T, driver, dsn, otherDSN string) {
	db := opened(t, driver, dsn)
	other := opened(t, driver, otherDSN)
	sees := func(db *sql.DB, transactions, waits int) bool {
		open, err := testenv.OpenTransactions(t.Context(), db)
		require.NoError(t, err)
		waiting, err := testenv.LockWaits(t.Context(), db)
		require.NoError(t, err)
		return open == transactions && waiting == waits
	}
	for _, statement := range []string{"CREATE TABLE a (id INT PRIMARY KEY, n INT)", "INSERT INTO a VALUES (1, 1)"} {
		_, err := db.ExecContext(t.Context(), statement)
		require.NoError(t, err)
	}
	require.True(t, sees(db, 0, 0))
	holder, err := db.BeginTx(t.Context(), nil)
	require.NoError(t, err)
	_, err = holder.ExecContext(t.Context(), "UPDATE a SET n = 2")
	require.NoError(t, err)
	require.True(t, sees(db, 1, 0))

	done := make(chan error, 1)
	go func() {
		_, err := db.ExecContext(t.Context(), "UPDATE a SET n = 3")
		done <- err
	}()
	require.Eventually(t, func() bool {
		n, err := testenv.LockWaits(t.Context(), db)
		return err == nil && n == 1
	}, time.Minute, time.Millisecond)
	require.True(t, sees(other, 0, 0))
	require.NoError(t, holder.Commit())
	require.NoError(t, <-done)
	require.Eventually(t, func() bool { return sees(db, 0, 0) }, time.Minute, time.Millisecond)
}

func opened(t *testing.T, driver, dsn string) *sql.DB {
	db, err := sql.Open(driver, dsn)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, db.Close()) })
	return db
}
