package coordinator

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/storage"
)

// testWriters is a writerIndex with its own clock, which has been running for a minute.
type testWriters struct {
	writerIndex
	now time.Time
}

func newTestWriters() *testWriters {
	w := &testWriters{now: time.Unix(60, 0)}
	w.init(time.Unix(0, 0))
	return w
}

func (w *testWriters) clock() time.Time { return w.now }

func (w *testWriters) register(xid string, branch int64, lockKey, data string) {
	b := storage.Branch{ID: branch, Type: protocol.TypeAT, ResourceID: "db", LockKey: lockKey, ApplicationData: data, Locked: true}
	w.follow(xid, &storage.State{Revision: 1, Global: storage.Global{Status: protocol.StatusBegin}, Branches: []storage.Branch{b}}, w.clock)
}

func (w *testWriters) finish(xid string, outcome protocol.GlobalStatus) {
	w.follow(xid, &storage.State{Outcome: outcome}, w.clock)
}

func (w *testWriters) ask(q ext.WriterQuery) ext.ReadChecked {
	return w.list("reader", []string{"db"}, q, w.clock)
}

func TestInsertsOfOtherValuesAreNotListed(t *testing.T) {
	for columns, listed := range map[string]bool{
		"orders:+7.4;": false, "orders:+7.6;": true, "orders:+8.4;": true, "orders:+;": true, "orders:+7.x;": true, "orders:n,;": true, "": true,
	} {
		w := newTestWriters()
		w.register("a", 1, "orders:1", `{"qiao-columns":"`+columns+`"}`)
		q := ext.WriterQuery{Tables: []string{"orders"}, Wanted: map[string]ext.ValueFilter{"orders": {Columns: 7, Values: 3}}}
		assert.Equal(t, listed, len(w.ask(q).Writers) > 0, columns)
	}
}

func TestWritersAreListedWhileOpenAndForAWhileAfterwards(t *testing.T) {
	w := newTestWriters()
	w.register("a", 1, "Stock:1;orders:7", "")
	w.register("b", 2, "stock:2", `{"qiao-columns":"stock:note,;"}`)
	w.register("reader", 3, "stock:3", "")
	w.register("c", 4, "other:1", "")
	stock := ext.WriterQuery{Tables: []string{"stock"}, SinceMicros: time.Second.Microseconds()}
	a, b := ext.Writer{XID: "a", Branch: 1, State: ext.WriterOpen}, ext.Writer{XID: "b", Branch: 2, State: ext.WriterOpen}
	assert.Equal(t, []ext.Writer{a, b}, w.ask(stock).Writers)
	assert.Equal(t, []ext.Writer{a}, w.ask(ext.WriterQuery{Tables: stock.Tables, Unused: map[string][]string{"stock": {"note"}}}).Writers)
	assert.NotNil(t, w.heldBy("a", []string{"db"}, stock.Tables))

	w.finish("a", protocol.StatusRollbacked)
	w.now = w.now.Add(time.Second)
	w.finish("b", protocol.StatusCommitted)
	a.State, a.EndedAgo, b.State = ext.WriterUndone, time.Second, ext.WriterCommitted
	assert.Equal(t, []ext.Writer{a, b}, w.ask(stock).Writers)
	assert.Nil(t, w.heldBy("a", []string{"db"}, stock.Tables))
	w.now = w.now.Add(2 * time.Second)
	assert.Empty(t, w.ask(stock).Writers)
}

func TestTheListOfWritersSaysHowFarBackItIsComplete(t *testing.T) {
	w := newTestWriters()
	anHour := ext.WriterQuery{Tables: []string{"other"}, SinceMicros: time.Hour.Microseconds()}
	assert.Equal(t, time.Minute, w.ask(anHour).WritersFor)
	for i := range int64(maxEndedWriters + 1) {
		w.register("a", i, "stock:1", "")
		w.finish("a", protocol.StatusCommitted)
	}
	w.now = w.now.Add(time.Second)
	assert.Equal(t, time.Second, w.ask(anHour).WritersFor)
	assert.Len(t, w.ended, maxEndedWriters)
}

func TestManyWritersAreListedInPages(t *testing.T) {
	const count = 2000
	w := newTestWriters()
	for i := range int64(count) {
		w.register(fmt.Sprint("x", i), i, "stock:1", "")
	}
	var all []ext.Writer
	for q := (ext.WriterQuery{}); ; {
		page := w.ask(q)
		require.Less(t, len(page.Writers), count)
		all = append(all, page.Writers...)
		q.After = page.MoreWriters
		if q.After == 0 {
			break
		}
	}
	require.Len(t, all, count)
	assert.EqualValues(t, count-1, all[count-1].Branch)
}
