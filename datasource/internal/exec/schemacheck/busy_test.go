package schemacheck

import (
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource/schema"
)

func TestOnlyBusyTablesAreShared(t *testing.T) {
	var b busyTables
	table, now := &schema.Table{}, time.Unix(1, 0)
	shares := func(every, during time.Duration) (n int) {
		for end := now.Add(during); now.Before(end); now = now.Add(every) {
			n += len(b.count(table, now))
		}
		return n
	}
	require.Zero(t, shares(time.Second/5, time.Minute), "light load")
	require.Zero(t, shares(time.Millisecond, lease), "a burst")
	now = now.Add(time.Minute)
	require.Zero(t, shares(time.Millisecond, lease), "another one")
	require.Equal(t, 1, shares(time.Second/10, 3*time.Second), "one at a time")
	b.end(errors.New("too many connections"), now)
	require.Zero(t, shares(time.Millisecond, failureBackoff))
	require.Equal(t, 1, shares(time.Millisecond, time.Second))
	b.end(nil, now)
	now = now.Add(time.Minute)
	require.Equal(t, 1, shares(time.Millisecond, window/2), "load after a pause")
}

// A migration of one table stops only the transactions of that table.
func TestASharedCheckLastsWhileEachTableIsLockedAnew(t *testing.T) {
	var b busyTables
	stock, orders := &schema.Table{}, &schema.Table{}
	both, began := []*schema.Table{stock, orders}, time.Unix(1, 0)
	at := func(millis time.Duration) time.Time { return began.Add(millis * time.Millisecond) }
	require.Equal(t, at(100), b.expiry(both, began))
	b.count(stock, at(60))
	require.Equal(t, at(100), b.expiry(both, began))
	b.count(orders, at(70))
	require.Equal(t, at(160), b.expiry(both, began))
	b.count(stock, at(950))
	b.count(orders, at(950))
	require.Equal(t, began.Add(maxShared), b.expiry(both, began))
}
