package coordinator

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/storage"
)

func (b *bench) registerMarked(c *Coordinator, x string) {
	b.post(c, ours, &protocol.BranchRegister{XID: x, Type: protocol.TypeAT, ResourceID: "stock"},
		ext.Register{RequestKey: "k" + ext.Mark{Scope: 7, Path: "1."}.String()}.Head())
	synctest.Wait()
}

// commitNothing commits with a receipt that lists no scope.
func (b *bench) commitNothing(x string, checked bool) *answer {
	_, id, _ := xid.Parse(x)
	return b.askWith(ours, commitOf(x), ext.Commit{Receipt: &ext.Receipt{Transaction: id}, Checked: checked}.Head())
}

func requireOrphan(t *testing.T, a *answer, want protocol.GlobalStatus) {
	t.Helper()
	outcome, _ := ext.ParseOutcome(a.head())
	require.Equal(t, want, outcome.Status)
	verdict := ext.ParseVerdict(a.head())
	require.Equal(t, ext.HazardOrphan, verdict.Kind)
	require.Contains(t, verdict.Mismatch, "on stock")
}

func TestReceiptIsComparedWithABranchOfTheSameBatch(t *testing.T) {
	inBubble(t, shortTimes, func(t *testing.T, b *bench) {
		x := b.begin(time.Minute)
		b.store.close()
		b.ask(java, &protocol.BranchRegister{XID: x, Type: protocol.TypeAT, ResourceID: "orders"}) // the next requests queue behind this write
		b.registerMarked(b.c, x)
		first := b.commitNothing(x, true)
		repeated := b.commitNothing(x, true)
		b.store.open()
		synctest.Wait()
		requireOrphan(t, repeated, protocol.StatusRollbacking)
		time.Sleep(shortTimes.CallerTimeout + 1500*time.Millisecond) // no resource manager answers
		requireOrphan(t, first, protocol.StatusRollbacking)
	})
}

func TestReceiptIsComparedWithABranchOfAnotherNode(t *testing.T) {
	withSharedStore(t, shortTimes, func(t *testing.T, b *bench) {
		b.rms.answerWith((*receivedRequest).done)
		other := b.node(Config{Address: "10.0.0.2:8091", WorkerID: 2})
		defer other.Close()
		x := b.begin(time.Minute) // the first node caches the transaction's state without branches
		b.registerMarked(other, x)
		requireOrphan(t, b.commitNothing(x, true), protocol.StatusRollbacked)
	})
}

func TestReceiptHasNoVerdictWithoutADecision(t *testing.T) {
	inBubble(t, shortTimes, func(t *testing.T, b *bench) {
		x := b.begin(time.Minute)
		b.registerMarked(b.c, x)
		b.store.onApply(func(*storage.Batch) error { return storage.ErrUnavailable })
		require.Zero(t, ext.ParseVerdict(b.commitNothing(x, false).head()))
		require.Zero(t, b.c.cfg.Hazards.Total(ext.HazardOrphan))
		b.store.onApply(nil)
		requireOrphan(t, b.commitNothing(x, false), protocol.StatusAsyncCommitting)
		b.commitNothing(x, false)
		require.EqualValues(t, 1, b.c.cfg.Hazards.Total(ext.HazardOrphan), "a repetition is not reported")
	})
}
