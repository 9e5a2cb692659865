package schemacheck

import (
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource/schema"
)

func TestOnlyBusyTablesAreHeld(t *testing.T) {
	var h busyTables
	table, now := &schema.Table{}, time.Unix(1, 0)
	holds := func(every, during time.Duration) (n int) {
		for end := now.Add(during); now.Before(end); now = now.Add(every) {
			n += len(h.count(table, now))
		}
		return n
	}
	require.Zero(t, holds(term/2, time.Minute), "light load")
	require.Zero(t, holds(time.Millisecond, term), "a burst")
	require.Equal(t, 1, holds(time.Millisecond, time.Second), "one at a time")
	h.end(errors.New("too many connections"), now)
	require.Zero(t, holds(time.Millisecond, failureBackoff))
	require.Equal(t, 1, holds(time.Millisecond, time.Second))
}
