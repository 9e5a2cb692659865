package coordinator

import (
	"encoding/json"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
)

var elected = Config{Leads: true, Elects: true}

func onElectedNode(t *testing.T, test func(t *testing.T, b *bench)) {
	inBubbles(t, elected, test, map[string]bool{"reads wait": false})
}

// replaceBy closes the bench's coordinator, and starts another.
func (b *bench) replaceBy(cfg Config) {
	b.c.Close()
	b.c = b.node(cfg)
}

// handOver replaces the bench's coordinator by a successor that inherits its memory.
func (b *bench) handOver() {
	b.c.Close()
	cfg := elected
	cfg.Inherited = b.c.Bequest(1 << 20)
	b.replaceBy(cfg)
}

// checkRead reports a query of the rows, and returns the response's head map.
func (b *bench) checkRead(x, rows string, repeatable bool) ext.Head {
	elapse(time.Second) // The rows are clean only since the coordinator's start.
	read := ext.CheckRead{Query: "load", Repeatable: repeatable, Tables: []ext.TableRead{{Table: "t", Columns: []string{"n"}, Rows: [][]uint64{{1, 5}}}}}
	data, _ := json.Marshal(read)
	return b.askWith(ours, &protocol.GlobalLockQuery{XID: x, ResourceID: "db", LockKey: rows, ApplicationData: string(data)}, read.Head()).head()
}

// mustCheckWrites registers a branch, and reports whether the client is told to check its writes.
func (b *bench) mustCheckWrites(x, row string) bool {
	code, a := b.tryRegister(ours, x, "db", row, nil)
	require.Zero(b.t, code)
	return ext.ParseRegistered(a.head()).HasReads
}

func TestASuccessorKeepsTheTurns(t *testing.T) {
	onElectedNode(t, func(t *testing.T, b *bench) {
		contended, _ := b.queueFor("t:1")
		b.queueFor("t:1")
		alone, _ := b.queueFor("t:2")
		b.handOver()
		for row, holder := range map[string]string{"t:1": contended, "t:2": alone} {
			_, waiter := b.queueFor(row)
			require.Zero(t, waiter.times())
			b.release(holder, protocol.ReleaseHolder)
			require.True(t, waiter.granted())
		}
	})
}

func TestASuccessorWatchesRowsWithBinaryKeys(t *testing.T) {
	onElectedNode(t, func(t *testing.T, b *bench) {
		const row = "t:\xff\xfe"
		reader := b.askWith(ours, &protocol.GlobalBegin{}, ext.Begin{Repeatable: true}.Head()).message().(*protocol.GlobalBeginResult).XID
		require.True(t, ext.ParseReadChecked(b.checkRead(reader, row, true /* repeatable */)).Remembered)
		b.handOver()
		_, invalid := b.c.repeatable.status(reader)
		require.Zero(t, invalid)

		writer := b.begin(time.Minute)
		b.register(writer, protocol.TypeAT, "db", row)
		b.ask(ours, &protocol.GlobalCommit{Global: protocol.Global{XID: writer}})
		_, invalid = b.c.repeatable.status(reader)
		require.Contains(t, invalid.Reason, "has changed")
	})
}

func TestADamagedBequestCountsAsLostReads(t *testing.T) {
	onElectedNode(t, func(t *testing.T, b *bench) {
		x := b.begin(time.Minute)
		b.handOver()
		require.False(t, b.mustCheckWrites(x, "t:1"), "it has read nothing")
		b.c.Close()
		cfg := elected
		cfg.Inherited = b.c.Bequest(1 << 20)[:100]
		b.replaceBy(cfg)
		require.True(t, b.mustCheckWrites(x, "t:2"))
	})
}

// A transaction keeps the protection with which it has begun, when the store changes over and back.
func TestOnlyTheTransactionsOfAnElectedNodeAreTracked(t *testing.T) {
	onElectedNode(t, func(t *testing.T, b *bench) {
		tracked := b.begin(time.Minute)
		b.replaceBy(Config{})
		locking := b.begin(time.Minute)
		require.True(t, b.mustCheckWrites(tracked, "t:1"))
		require.False(t, b.mustCheckWrites(locking, "t:2"))

		b.replaceBy(elected)
		require.True(t, ext.OpCheckRead.Confirmed(b.checkRead(tracked, "t:3", false /* repeatable */)))
		require.False(t, ext.OpCheckRead.Confirmed(b.checkRead(locking, "t:3", false /* repeatable */)))
		require.False(t, b.mustCheckWrites(locking, "t:4"))
	})
}
