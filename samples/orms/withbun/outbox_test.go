package withbun_test

import (
	"context"
	"database/sql"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/outbox"
	"github.com/qiao-tx/qiao/protocol/xid"
	. "github.com/qiao-tx/qiao/samples/orms/withbun"
	"github.com/qiao-tx/qiao/server/servertest"
	"github.com/qiao-tx/qiao/tm"
)

// A message that is put into the outbox through bun must wait for the global transaction, as it does with database/sql.
// The difference is that bun interpolates the arguments into the statement itself.
func TestMessages(t *testing.T) {
	dsn := testenv.SQLite(t)
	plain, err := sql.Open("sqlite", dsn)
	require.NoError(t, err)
	defer plain.Close()
	require.NoError(t, datasource.CreateUndoTable(t.Context(), plain, datasource.SQLite))
	require.NoError(t, outbox.CreateTables(t.Context(), plain, "sqlite"))
	c, err := client.Open(t.Context(), client.Config{Addresses: []string{servertest.Start(t)}, ApplicationID: "shop"})
	require.NoError(t, err)
	defer c.Close(context.Background())
	opened, err := datasource.Open(t.Context(), c.RM(), datasource.Config{Driver: "sqlite", DSN: dsn})
	require.NoError(t, err)
	defer opened.Close()
	db, err := Open(opened, "SQLite")
	require.NoError(t, err)
	out, err := outbox.Open(t.Context(), plain, "sqlite")
	require.NoError(t, err)
	require.NoError(t, c.TM().Run(t.Context(), tm.Options{}, func(ctx context.Context) error {
		tx, err := db.BeginTx(ctx, nil)
		require.NoError(t, err)
		assert.NoError(t, out.Put(ctx, tx, outbox.Message{ID: "of the transaction", Topic: "orders"}))
		assert.NoError(t, out.Put(context.Background(), &tx, outbox.Message{ID: "without its context", Topic: "orders"}))
		require.NoError(t, tx.Commit())
		assert.NoError(t, out.Put(ctx, db, outbox.Message{ID: "of the database", Topic: "orders"}))
		conn, err := db.Conn(ctx)
		require.NoError(t, err)
		assert.NoError(t, out.Put(ctx, conn, outbox.Message{ID: "of a connection", Topic: "orders"}))
		require.NoError(t, conn.Close())
		var waiting int
		assert.NoError(t, plain.QueryRow("SELECT COUNT(*) FROM qiao_outbox WHERE xid = ?", xid.FromContext(ctx)).Scan(&waiting))
		assert.Equal(t, 4, waiting)
		return nil
	}))
}
