package saga_test

import (
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/saga"
)

func TestManyWaitingSagas(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFleet(t)
		a := f.open("a")
		b := f.open("b")
		sender := f.open("sender")
		var ids []string
		for range 1000 {
			ids = append(ids, a.startWaiting())
		}
		synctest.Wait()
		require.NoError(t, a.Close(t.Context()))

		var reading, most atomic.Int64
		b.tap.watch(func(statement string) {
			if strings.HasPrefix(statement, "SELECT") {
				most.Store(max(most.Load(), reading.Add(1)))
				time.Sleep(time.Millisecond)
				reading.Add(-1)
			}
		})
		mustRecover(t, b.Engine, len(ids))
		assert.LessOrEqual(t, most.Load(), int64(8), "connections of a pool without a limit")

		time.Sleep(5 * time.Second)
		before := b.tap.queries.Load()
		time.Sleep(20 * time.Second)
		assert.Less(t, b.tap.queries.Load()-before, int64(20*5), "queries while nothing happens")

		shipped := func() int {
			return len(slices.DeleteFunc(f.called(), func(call string) bool { return call != "ship" }))
		}
		for _, id := range ids[:20] {
			require.NoError(t, sender.Signal(t.Context(), id, "packed", 1, saga.SignalOptions{}))
		}
		time.Sleep(1200 * time.Millisecond)
		assert.Equal(t, 20, shipped())

		// Without its notice, a signal waits for the poll, which reads 100 sagas each second.
		for _, id := range ids[20:40] {
			require.NoError(t, sender.Signal(t.Context(), id, "packed", 1, saga.SignalOptions{}))
		}
		_, err := f.db.Exec("DELETE FROM qiao_saga_owner WHERE node = '(signal)'")
		require.NoError(t, err)
		time.Sleep(20 * time.Second) // the rest of one pass, and a whole pass
		assert.Equal(t, 40, shipped())
	})
}

func TestAnOutdatedNodeIsReportedWhileItLives(t *testing.T) {
	const warning = "a node of an unsupported version"
	synctest.Test(t, func(t *testing.T) {
		f := newFleet(t)
		a, b := f.open("a"), f.open("b")
		b.startWaiting()
		synctest.Wait()
		require.NoError(t, b.Close(t.Context())) // The placeholder of a released saga has the epoch 1 too.
		elapse(time.Minute)
		require.Zero(t, a.logged.count(warning))

		_, err := f.db.Exec("INSERT INTO qiao_saga_node VALUES ('orders-7', 1, ?)", time.Now().Add(10*time.Second).UnixMilli())
		require.NoError(t, err)
		elapse(11 * time.Second)
		warnings := a.logged.count(warning)
		assert.Positive(t, warnings)
		assert.Positive(t, a.logged.count("orders-7"))
		elapse(5 * time.Minute)
		assert.Equal(t, warnings, a.logged.count(warning), "its lease has expired")
	})
}
