package ormtest

import (
	"cmp"
	"context"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/tm"
)

// testConcurrentDebits checks that two open global transactions can both debit the
// same counter, and that a rollback restores only the amount of its own transaction.
// A counter is a column that is only added to or subtracted from, such as a stock
// level. Its debits take shared global row locks instead of exclusive ones.
func (s Suite[DB]) testConcurrentDebits(t *testing.T, server string) {
	e := New(t)
	e.postgreSQLDriver = cmp.Or(s.PostgreSQL, e.postgreSQLDriver)
	e.counters = s.Counter
	d := e.Database(t, server)
	handle, err := s.Open(d.DB, server)
	require.NoError(t, err)
	require.NoError(t, s.Prepare(datasource.AllowLocal(t.Context()), handle))

	table, column, _ := strings.Cut(s.Counter, ".")
	sum := func() int {
		rows := d.query(t, "SELECT SUM("+column+") FROM "+table)
		n, err := strconv.Atoi(strings.Trim(rows[0], `"`))
		require.NoError(t, err)
		return n
	}
	before := sum()

	// The outer transaction debits 3 and rolls back. While it is open, the other transaction debits 2 and commits.
	err = e.Run(t, func(ctx context.Context) error {
		require.NoError(t, s.Debit(ctx, handle, 3))
		other, err := e.TM().Begin(t.Context(), tm.Options{})
		require.NoError(t, err)
		ctx, cancel := other.Bind(t.Context())
		defer cancel()
		require.NoError(t, s.Debit(ctx, handle, 2))
		require.NoError(t, other.Commit(t.Context()))
		return errOnPurpose
	})
	require.ErrorIs(t, err, errOnPurpose)
	require.Equal(t, before-2, sum())
}
