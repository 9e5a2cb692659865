//go:build linux

package javaclient

import (
	"context"
	"database/sql"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/tm"
)

// openReader opens the database for an additional Go service, which runs until the test ends.
func (m *mixed) openReader(t *testing.T) *sql.DB {
	c, err := client.Open(t.Context(), client.Config{Addresses: []string{m.tc.Address()}, ApplicationID: "reader"})
	require.NoError(t, err)
	cfg := datasource.Config{Driver: "mysql", DSN: m.dsn, LockWait: 50 * time.Millisecond}
	if strings.HasPrefix(m.dsn, "postgres:") {
		cfg.Driver = "pgx"
	}
	db, err := datasource.Open(t.Context(), c.RM(), cfg)
	require.NoError(t, err)
	t.Cleanup(func() {
		assert.NoError(t, c.Close(context.Background()))
		assert.NoError(t, db.Close())
	})
	return db
}

// testCommittedReads makes Java change a row that a Go service loads and saves.
func (m *mixed) testCommittedReads(t *testing.T) {
	db := m.openReader(t)
	const load, save = "SELECT money FROM account WHERE owner = 'ann'", "UPDATE account SET money = 0 WHERE owner = 'ann'"
	exec := func(ctx context.Context, statement string) error {
		_, err := db.ExecContext(ctx, statement)
		return err
	}
	add := func(ctx context.Context, amount int) {
		before := accounts(t, m.plain)["ann"]
		m.javaSQL(xid.FromContext(ctx), fmt.Sprintf("UPDATE account SET money = money + %d WHERE owner = 'ann'", amount))
		require.EqualValues(t, amount, accounts(t, m.plain)["ann"]-before)
	}
	err := runInGo(t, m.goApp, "reader", func(reader context.Context) error {
		require.NoError(t, exec(reader, load))
		require.NoError(t, runInGo(t, m.goApp, "writer", func(writer context.Context) error {
			add(writer, 1)
			assert.ErrorIs(t, exec(reader, load), tm.ErrLockConflict, "Java's change is undecided")
			return nil
		}))
		return exec(reader, save)
	})
	require.ErrorContains(t, err, "column money of row account:")

	require.ErrorIs(t, runInGo(t, m.goApp, "both", func(ctx context.Context) error {
		require.NoError(t, exec(ctx, load))
		add(ctx, 1)
		require.NoError(t, exec(ctx, load))
		require.NoError(t, exec(ctx, save), "Java's change was the transaction's own")
		return errNoDeal
	}), errNoDeal)
	require.NoError(t, runInGo(t, m.goApp, "restore", func(ctx context.Context) error { add(ctx, -1); return nil }))
	m.noUndoLeft(t)
}
