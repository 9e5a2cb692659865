package peers

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/protocol/ext"
)

func TestDeleteUndoLogsEvery(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld()
		c := w.rm(t, "app", "10.0.0.1:1", "db")
		c.SetCapabilities(ext.KeepsUndo)
		conn := c.conn.(*fakeConn)
		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan struct{})
		go func() {
			w.DeleteUndoLogsEvery(ctx, 3*time.Minute, 24*time.Hour, 7)
			close(done)
		}()
		told := func(after time.Duration) int {
			time.Sleep(after)
			synctest.Wait()
			return len(conn.told())
		}
		require.Equal(t, 0, told(3*time.Minute-1))
		require.Equal(t, 1, told(1))
		require.Equal(t, 1, told(24*time.Hour-1))
		require.Equal(t, 2, told(1))
		cancel()
		<-done
		require.Equal(t, 2, told(100*time.Hour))
	})
}

// A service under XA reports no identity of its database, and would ignore the request.
func TestAClientUnderATCleansTheUndoLog(t *testing.T) {
	w := newWorld()
	var conns []*fakeConn
	for i, database := range []string{"", "a", ""} {
		c := w.rm(t, "app", fmt.Sprint("10.0.0.1:", i+1), "db")
		c.SetCapabilities(ext.Client | ext.KeepsUndo)
		c.Observe("db", ext.Hello{Databases: database})
		conns = append(conns, c.conn.(*fakeConn))
	}
	w.DeleteUndoLogs(7)
	require.Len(t, conns[1].told(), 1)
}
