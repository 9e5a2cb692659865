//go:build linux

package javatc

import (
	"context"
	"errors"
	"log/slog"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao"
	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

// Seata's coordinator cannot lock a row whose primary key has more than 36 characters.
func TestOnceOnSeatasCoordinatorAndTables(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	seata := testenv.JavaTC(t, testenv.JavaTCOptions{Database: seataDatabase(t)})
	q, err := qiao.ConnectWith(ctx, qiao.Config{
		ApplicationID: "orders", Addresses: []string{seata.Address()}, Without: client.CheckedCommits, Logger: slog.New(slog.DiscardHandler),
	})
	require.NoError(t, err)
	defer q.Close(context.Background())
	db, err := q.OpenDB(ctx, "mysql", testenv.MariaDB(t))
	require.NoError(t, err)
	once, err := qiao.SetupOnce[int](ctx, q, db, "place-order")
	require.NoError(t, err)

	declined := errors.New("declined")
	_, err = once.Run(ctx, "4711", func(context.Context) (int, error) { return 0, declined })
	require.ErrorIs(t, err, declined)
	for attempt := 1; attempt <= 2; attempt++ {
		got, err := once.Run(ctx, "4711", func(context.Context) (int, error) { return attempt, nil })
		require.NoError(t, err)
		assert.Equal(t, 1, got)
	}

	// In a rolling upgrade, an old replica looks only at the full digest, and must find it taken.
	var owner string
	require.NoError(t, db.QueryRow("SELECT xid FROM qiao_once WHERE digest = SHA2('11:place-order4711', 256) AND part = 0").Scan(&owner))
	assert.Equal(t, "short", owner)
}
