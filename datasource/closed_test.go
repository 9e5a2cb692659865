package datasource_test

import (
	"context"
	"database/sql"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/server/servertest"
	"github.com/qiao-tx/qiao/tm"
)

// If a process has closed its database but keeps running, another process of the same application must carry out the
// phase-two requests for that database.
func TestOrdersForAClosedDatabase(t *testing.T) {
	t.Parallel()
	dsn := testenv.SQLite(t)
	address := servertest.Start(t)
	prepared(t, "sqlite", dsn)
	process := func() (*tm.Manager, *sql.DB) {
		c, err := client.Open(t.Context(), client.Config{Addresses: []string{address}, ApplicationID: "shop"})
		require.NoError(t, err)
		t.Cleanup(func() { require.NoError(t, c.Close(context.Background())) })
		db, err := datasource.Open(t.Context(), c.RM(), datasource.Config{Driver: "sqlite", DSN: dsn})
		require.NoError(t, err)
		t.Cleanup(func() { require.NoError(t, db.Close()) })
		return c.TM(), db
	}
	first, closing := process()
	_, staying := process()
	_, err := staying.Exec("CREATE TABLE item (id INTEGER PRIMARY KEY)")
	require.NoError(t, err)
	tx, err := first.Begin(t.Context(), tm.Options{})
	require.NoError(t, err)
	_, err = closing.ExecContext(xid.NewContext(t.Context(), tx.XID()), "INSERT INTO item VALUES (1)")
	require.NoError(t, err)
	require.NoError(t, closing.Close())
	require.NoError(t, tx.Rollback(t.Context()))
	wait, cancel := context.WithTimeout(t.Context(), testTimeout)
	defer cancel()
	_, err = first.Wait(wait, tx.XID())
	require.NoError(t, err)
	var n int
	require.NoError(t, staying.QueryRow("SELECT COUNT(*) FROM item").Scan(&n))
	require.Zero(t, n)
}
