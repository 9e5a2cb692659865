package history

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/server/operator"
	"github.com/qiao-tx/qiao/server/txn"
	"github.com/qiao-tx/qiao/storage"
)

// warn records a hazard with a time in the past.
func (b *testHistory) warn(xid string, kind ext.HazardKind, at int64) {
	b.queueFragment(newFragment(xid, []entry{{kind: kindHazard, at: at, subject: string(kind)}}), at, b.maxQueue)
}

func (b *testHistory) keysWith(f operator.HistoryFilter) (keys []string) {
	for _, f := range b.all(f).Items {
		keys = append(keys, f.Key)
	}
	return keys
}

func TestASearchByWarningReadsOnlyTheBlocksNearOne(t *testing.T) {
	b := newTestHistory(t)
	const days = 6
	for i := range days {
		at := ago(time.Duration(days-i) * day)
		b.finish(i*3000, (i+1)*3000, at)
		if i == 2 {
			b.warn("tc:1:1006100", ext.HazardRefused, at)
			b.warn("tc:1:1006001", ext.HazardOrphan, at)
			b.warn("tc:1:1008999", ext.HazardLateWrite, at+9*minuteMillis)
		}
		b.flush(false)
	}
	for warning, want := range map[string][]string{
		operator.AnyWarning:     {"order-8999", "order-6100", "order-6001"},
		operator.PossibleDamage: {"order-8999", "order-6001"},
		"refused-commit":        {"order-6100"},
		"lost-xid":              nil,
	} {
		b.faults.reads = 0
		require.Equal(t, want, b.keysWith(operator.HistoryFilter{Warning: warning}), warning)
		require.Less(t, b.faults.reads, 3*days, "each day has four blocks")
	}
	require.Equal(t, []string{"order-6001"}, b.keysWith(operator.HistoryFilter{Warning: operator.AnyWarning, Key: "order-6001"}))
	require.Empty(t, b.keysWith(operator.HistoryFilter{Warning: operator.AnyWarning, Key: "order-6002"}))

	var paged []string
	for f := (operator.HistoryFilter{Warning: operator.AnyWarning, Limit: 1}); len(paged) == 0 || f.Cursor != ""; {
		page, err := b.Search(t.Context(), f)
		require.NoError(t, err)
		for _, item := range page.Items {
			paged = append(paged, item.Timeline.Hazards[0].Key)
		}
		f.Cursor = page.Next
	}
	require.Equal(t, []string{"order-8999", "order-6100", "order-6001"}, paged)
}

func TestAnEarlyWarningOfALongTransactionIsFound(t *testing.T) {
	b := newTestHistory(t)
	o := (&order{testHistory: b, now: ago(3 * day)}).open(1, "buy", protocol.TypeTCC).do(txn.Rollback{})
	b.warn(o.state.XID, ext.HazardLostXID, o.now)
	b.flush(false)
	o.now = ago(time.Hour)
	o.do(undone(1))
	require.Len(t, b.all(operator.HistoryFilter{Warning: "lost-xid"}).Items, 1)
}

// withOrphans commits a transaction with one branch of the initiator, and three branches that result from its second
// call. Of these three, the receipt lists only the last.
func (b *testHistory) withOrphans(checked bool) *order {
	o := b.begin(1, "buy")
	for i, mark := range []string{"1~", "2~2.", "3~2.1.", "4~2."} {
		o.do(&txn.Register{ID: int64(i + 1), Type: protocol.TypeTCC, ResourceID: "r", ClientID: "pay:1.2.3.4:5", RequestKey: "~q~" + mark})
	}
	receipt, _ := ext.ParseReceipt("1 1:1 4:1")
	return o.do(txn.Commit{Receipt: &receipt, Checked: checked, Calls: ext.NameCalls([]string{"GET /price", "POST /take"})})
}

func origins(t *operator.Timeline) (all []string) {
	for _, e := range t.Events {
		if e.Kind == operator.EventRegistered || e.Kind == operator.EventHandlerFailed {
			all = append(all, fmt.Sprintf("%s %d %q %t", e.Kind, e.Branch, e.Call, e.Offending))
		}
	}
	return all
}

func TestEachOrphanIsMarkedWithItsCall(t *testing.T) {
	want := []string{`registered 1 "" false`, `registered 2 "POST /take" true`, `registered 3 "POST /take" true`, `registered 4 "POST /take" false`}

	committed := newTestHistory(t).withOrphans(false)
	require.NotContains(t, committed.state.Global.Labels, "price", "a call without a branch")
	require.Equal(t, want, origins(Progress(t.Context(), nil, &committed.state, nil)))
	require.Equal(t, want, origins(committed.do(confirmed(1), confirmed(2), confirmed(3), confirmed(4)).timeline()))

	refused := newTestHistory(t).withOrphans(true).do(undone(4), undone(3))
	refused.Hazard("shop", ext.Hazard{Kind: ext.HazardRefused, XID: refused.state.XID, Service: "pay", Call: "POST /take", Table: "a, b", Branch: 2})
	refused.spillTraces(true)
	refused.flush(false)
	open := Progress(t.Context(), refused.History, &refused.state, nil)
	require.Equal(t, want, origins(open), "with the branches that are gone")
	require.False(t, open.Incomplete)
	require.Equal(t, operator.HazardSubject{Service: "pay", Call: "POST /take", Table: "a, b", Branch: 2}, open.Hazards[0].HazardSubject)
	require.True(t, open.Hazards[0].Harmless)
	require.Equal(t, want, origins(refused.do(undone(2), undone(1)).timeline()))
}

func TestARevocationIsNoBranch(t *testing.T) {
	o := newTestHistory(t).begin(1, "buy")
	o.do(&txn.Register{
		Claim: true, ID: 2, Type: protocol.TypeXA, ClientID: "pay:1.2.3.4:5",
		ResourceID: txn.ClaimPrefix + ext.RevocationService, RequestKey: txn.ClaimPrefix + "7:1.", ApplicationData: "1",
	})
	receipt, _ := ext.ParseReceipt("1 7:0")
	got := o.do(txn.Commit{Receipt: &receipt, Checked: true, Calls: "Pay"}).timeline()
	require.Equal(t, "a handler failed after its reply began, rollback decided", describeTimeline(got))
	got.Events[0].At = time.Time{}
	require.Equal(t, operator.Event{Kind: operator.EventHandlerFailed, Service: "pay", Call: "Pay", Offending: true}, got.Events[0])
}

func TestRetriesLinkToEachOther(t *testing.T) {
	b := newTestHistory(t)
	first := b.begin(1, "buy").do(txn.Rollback{})
	second := (&order{testHistory: b, now: first.now}).do(&txn.Begin{XID: "tc:1:2", ID: 2, Labels: storage.Labels("").With(storage.LabelRetryOf, "tc:1:1")})
	require.Equal(t, "tc:1:2", first.timeline().RetriedBy, "while the retry is open")
	require.Equal(t, "rollback decided", describeTimeline(first.timeline()))
	require.Equal(t, "tc:1:2", combineTimelines(&operator.Timeline{Events: make([]operator.Event, 9)}, first.timeline()).RetriedBy)
	second.do(txn.Commit{})
	require.Equal(t, "tc:1:1", b.all(operator.HistoryFilter{XID: "tc:1:2"}).Items[0].RetryOf)
}

func TestUnverifiedCallsDoNotHideDamage(t *testing.T) {
	b := newTestHistory(t)
	at := ago(day)
	b.finish(0, 10, at)
	b.warn("tc:1:1000001", ext.HazardUnverifiedCall, at)
	b.flush(false)
	require.Len(t, b.keysWith(operator.HistoryFilter{Warning: operator.AnyWarning}), 1)
	require.Empty(t, b.keysWith(operator.HistoryFilter{Warning: operator.PossibleDamage}))

	var timeline operator.Timeline
	for i := range maxHazards {
		addReport(&timeline, string(ext.HazardUnverifiedCall), operator.Hazard{Cause: fmt.Sprint(i)})
	}
	addReport(&timeline, string(ext.HazardOrphan), operator.Hazard{})
	require.Len(t, timeline.Hazards, maxHazards)
	require.EqualValues(t, ext.HazardOrphan, timeline.Hazards[0].Kind)
	require.True(t, timeline.MoreHazards)
}

func TestUnverifiedCallsCannotFillTheArchive(t *testing.T) {
	var limit callLimit
	for i := range 2 * maxCallsPerSecond {
		require.Equal(t, i < maxCallsPerSecond, limit.admit(int64(1000+i)))
	}
	require.True(t, limit.admit(2000))
}
