package history

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/server/operator"
	"github.com/qiao-tx/qiao/server/txn"
	"github.com/qiao-tx/qiao/storage"
)

// order is a transaction that runs through the real state machine, and passes its Batches to a History.
type order struct {
	*testHistory
	state storage.State
	now   int64
}

const secretDatabase = "mysql://root:secret@db/shop"

func (b *testHistory) begin(id int64, name string, modes ...protocol.BranchType) *order {
	return (&order{testHistory: b, now: ago(time.Minute)}).open(id, name, modes...)
}

func (o *order) open(id int64, name string, modes ...protocol.BranchType) *order {
	o.do(&txn.Begin{XID: fmt.Sprint("tc:1:", id), ID: id, Name: name, ApplicationID: "shop"})
	for i, mode := range modes {
		r := &txn.Register{ID: int64(i + 1), Type: mode, ResourceID: fmt.Sprint("r", i+1), ClientID: "pay:1.2.3.4:5", ApplicationData: `{"a":"secret"}`}
		if mode == protocol.TypeAT {
			r.ResourceID = secretDatabase
			r.LockKey = "stock:1,secret;orders:2;stock:3"
		}
		o.do(r)
	}
	return o
}

func (o *order) do(events ...txn.Event) *order {
	for _, e := range events {
		o.now++
		batch, _, err := txn.Machine{}.WithDefaults().Step(o.state, o.now, e)
		require.NoError(o.t, err)
		require.NotNil(o.t, batch, "%+v", e)
		if batch.Finish != nil {
			o.Finished(&o.state, batch)
		} else {
			o.Progressed(&o.state, batch)
		}
		o.state, err = o.state.Apply(batch)
		require.NoError(o.t, err)
	}
	return o
}

func undone(id int64) txn.Event {
	return &txn.Answers{Rollback: true, Answers: []txn.Answer{{BranchID: id, Status: protocol.BranchPhaseTwoRollbacked}}}
}

func confirmed(id int64) txn.Event {
	return &txn.Answers{Answers: []txn.Answer{{BranchID: id, Status: protocol.BranchPhaseTwoCommitted}}}
}

func unanswered(id int64, rollback bool) txn.Event {
	return &txn.Answers{Rollback: rollback, Answers: []txn.Answer{{BranchID: id, Reason: "nobody serves " + secretDatabase}}}
}

func (o *order) timeline() *operator.Timeline {
	items := o.all(operator.HistoryFilter{XID: o.state.XID}).Items
	require.Len(o.t, items, 1)
	return items[0].Timeline
}

// describeTimeline lists the kind and the branch of each event. "x3" means three attempts, and "?" means that the time
// is unknown.
func describeTimeline(t *operator.Timeline) string {
	var all []string
	for _, e := range t.Events {
		text := strings.TrimSuffix(fmt.Sprint(e.Kind, " ", e.Branch), " 0")
		if e.Attempts > 1 {
			text += fmt.Sprint(" x", e.Attempts)
		}
		if e.At.IsZero() {
			text += "?"
		}
		all = append(all, text)
	}
	if t.Incomplete {
		all = append(all, "incomplete")
	}
	return strings.Join(all, ", ")
}

func TestTimelineOfARollback(t *testing.T) {
	b := newTestHistory(t)
	at := ago(time.Minute)
	var o *order
	for range 2 { // Record everything twice, as after a replay of the log.
		o = &order{testHistory: b, now: at}
		o.open(1, "buy", protocol.TypeAT, protocol.TypeTCC, protocol.TypeXA)
		o.do(txn.Report{BranchID: 3, Status: protocol.BranchPhaseOneFailed}, txn.Rollback{}, undone(2), unanswered(1, true), unanswered(1, true), undone(1))
	}
	got := o.timeline()
	require.Equal(t, "registered 1, registered 2, registered 3, rollback decided, failed in phase one 3, rolled back 2, "+
		"rollback failed 1 x2, rolled back 1 x3", describeTimeline(got))
	require.Equal(t, operator.Event{
		At: utc(o.now), Kind: operator.EventRolledBack, Branch: 1, Type: "AT", Service: "pay",
		Resource: protocol.HideCredentials(secretDatabase), Tables: []string{"stock", "orders"}, Attempts: 3,
	}, got.Events[7])
	require.Contains(t, got.Events[6].Detail, "nobody serves")
	require.NotContains(t, fmt.Sprint(*got), "secret")
	require.False(t, got.MoreAttempts)
}

func TestACrashLosesOnlyUnwrittenEventsAndSaysSo(t *testing.T) {
	const start = "registered 1, registered 2, rollback decided, "
	for written, want := range []string{
		"rolled back 1, incomplete", start + "rolled back 1, outcome unknown 2?, incomplete", start + "rolled back 2, rolled back 1",
	} {
		o := newTestHistory(t).begin(1, "buy", protocol.TypeTCC, protocol.TypeTCC)
		for i, e := range []txn.Event{txn.Rollback{}, undone(2)} {
			if o.do(e); i < written {
				o.flush(false)
			}
		}
		o.restart()
		require.Equal(t, want, describeTimeline(o.do(undone(1)).timeline()))
	}

	o := newTestHistory(t).begin(1, "$Saga_buy", protocol.TypeSaga, protocol.TypeSaga)
	o.do(txn.Report{BranchID: 2, Status: protocol.BranchPhaseOneFailed}).flush(false)
	o.do(txn.Report{BranchID: 1, Status: protocol.BranchPhaseTwoRollbacked}).restart()
	o.do(txn.SagaReport{Status: protocol.StatusRollbacked})
	require.Equal(t, "started 1, started 2, failed 2, compensated 1?, incomplete", describeTimeline(o.timeline()))
}

// By default Java's engine reports that a compensation has failed, but not that it has succeeded.
func TestAnUnreportedCompensationIsUnknown(t *testing.T) {
	o := newTestHistory(t).begin(1, "$Saga_buy", protocol.TypeSaga)
	o.do(txn.Report{BranchID: 1, Status: protocol.BranchPhaseTwoRollbackFailedRetryable}, txn.SagaReport{Status: protocol.StatusRollbacked})
	require.Equal(t, "started 1, compensation failed 1, outcome unknown 1?, incomplete", describeTimeline(o.timeline()))
}

func TestARestoredTransactionClaimsNoRollback(t *testing.T) {
	o := newTestHistory(t).begin(1, "buy", protocol.TypeAT)
	o.state.Global.Labels = o.state.Global.Labels.With(storage.LabelRestored, "yesterday")
	require.Equal(t, "registered 1, rollback decided, outcome unknown 1", describeTimeline(o.do(txn.Rollback{}, undone(1)).timeline()))
}

// A Java AT branch that has reported a failed phase one still gets a phase-two request, in case its COMMIT did reach
// the database. It responds the same either way, so its outcome is unknown.
func TestAFailedATBranchIsNotShownAsCommitted(t *testing.T) {
	o := newTestHistory(t).begin(1, "buy", protocol.TypeAT)
	o.do(txn.Report{BranchID: 1, Status: protocol.BranchPhaseOneFailed}, txn.Commit{}, confirmed(1))
	require.Equal(t, "registered 1, commit decided, outcome unknown 1", describeTimeline(o.timeline()))
	require.Contains(t, o.timeline().Events[2].Detail, "local commit")
}

func TestALostBranchIsNotShownAsCommitted(t *testing.T) {
	o := newTestHistory(t).begin(1, "buy", protocol.TypeXA, protocol.TypeXA).do(txn.Commit{}, confirmed(1), confirmed(2))
	follower := o.timeline()
	o.Hazard("shop", txn.Lost{BranchID: 2, ResourceID: "r2"}.Hazard(o.state.XID))
	const want = "registered 1, registered 2, commit decided, committed 1, outcome unknown 2"
	require.Equal(t, want, describeTimeline(o.timeline()))
	require.Equal(t, want, describeTimeline(combineTimelines(follower, o.timeline())))
}

func TestAClaimIsNotShownAsABranch(t *testing.T) {
	o := newTestHistory(t).begin(1, "buy", protocol.TypeTCC)
	o.do(&txn.Register{Claim: true, ID: 2, Type: protocol.TypeXA, ResourceID: "call:pay", RequestKey: "call:1"}, txn.Rollback{}, undone(1))
	require.Equal(t, "registered 1, rollback decided, rolled back 1", describeTimeline(o.timeline()))
}

func TestAStepWithoutAReportSaysSo(t *testing.T) {
	o := newTestHistory(t).begin(1, "$Saga_buy", protocol.TypeSaga, protocol.TypeSaga)
	o.do(txn.Report{BranchID: 2, Status: protocol.BranchPhaseOneFailed}, txn.SagaReport{Status: protocol.StatusCommitted})
	events := o.timeline().Events
	require.Equal(t, "no failure was reported", events[0].Detail)
	require.Empty(t, events[1].Detail)
}

// A search must skip the fragments between two transactions that are far apart in time. Reading them would use up
// joinTimeout, and leave the older timeline incomplete.
func TestTimelinesFarApartSkipTheFragmentsBetween(t *testing.T) {
	b := newTestHistory(t)
	const hours = 20
	for i := range hours + 1 {
		o := &order{testHistory: b, now: ago(time.Duration(hours+1-i) * time.Hour)}
		o.open(int64(i+1), fmt.Sprint("buy", i%hours), protocol.TypeTCC).do(txn.Rollback{}).flush(false)
		o.do(undone(1)).flush(false)
	}
	b.faults.reads = 0
	items := b.all(operator.HistoryFilter{Name: "buy0"}).Items
	require.Len(t, items, 2)
	for _, f := range items {
		require.Equal(t, "registered 1, rollback decided, rolled back 1", describeTimeline(f.Timeline))
	}
	require.Less(t, b.faults.reads, hours/2)
}

func TestTimelinesAreBounded(t *testing.T) {
	b := newTestHistory(t)
	o := b.begin(1, "buy", protocol.TypeTCC).do(txn.Rollback{})
	for i := range 100 {
		o.do(unanswered(1, true))
		b.Hazard("shop", ext.Hazard{Kind: ext.HazardLateWrite, XID: o.state.XID, Cause: fmt.Sprint(i)})
	}
	got := o.do(txn.Operate{Ask: txn.AskRetry}, undone(1)).timeline() // An operator's retry resets the count of attempts.
	require.Equal(t, "registered 1, rollback decided, rollback failed 1 x16, rolled back 1 x17", describeTimeline(got))
	require.True(t, got.MoreAttempts && got.MoreHazards)
	require.Len(t, got.Hazards, maxHazards)

	const orders, branches = 37, 105
	for id := range int64(orders) {
		o = b.begin(id+2, "large", slices.Repeat([]protocol.BranchType{protocol.TypeTCC}, branches)...).do(txn.Rollback{})
		for id := int64(branches); id > 0; id-- {
			o.do(undone(id))
		}
	}
	got = o.timeline()
	require.LessOrEqual(t, len(got.Events), maxEvents)
	require.Equal(t, 2*branches+1, len(got.Events)+got.Omitted)
	require.Regexp(t, "^registered 1, .*, rolled back 1$", describeTimeline(got))
	page, err := b.Search(t.Context(), operator.HistoryFilter{Name: "large", Limit: orders})
	require.NoError(t, err)
	require.Less(t, len(page.Items), orders)
	require.Equal(t, orders, len(b.all(operator.HistoryFilter{Name: "large"}).Items))
}

func TestOnlyCleanCommitsLoseTheirTimelineUnderLoad(t *testing.T) {
	b := newTestHistory(t)
	at := ago(time.Minute) / 1000 * 1000
	var all []*order
	commit := func() *order {
		o := &order{testHistory: b, now: at}
		all = append(all, o)
		return o.open(int64(len(all)), "buy", protocol.TypeTCC, protocol.TypeTCC).do(txn.Commit{}, confirmed(1))
	}
	for range cleanPerSecond + 1 {
		commit().do(confirmed(2))
	}
	retried := commit().do(unanswered(2, false), confirmed(2))
	warned := commit()
	b.Hazard("shop", ext.Hazard{Kind: ext.HazardOrphan, XID: warned.state.XID})
	warned.do(confirmed(2))
	rolledBack := (&order{testHistory: b, now: at}).open(1000, "buy", protocol.TypeAT).do(txn.Rollback{}, undone(1))
	saga := (&order{testHistory: b, now: at}).open(1001, "$Saga_buy", protocol.TypeSaga).do(txn.SagaReport{Status: protocol.StatusCommitted})
	require.Empty(t, b.traces)
	require.Equal(t, "registered 1, rollback decided, rolled back 1", describeTimeline(rolledBack.timeline()))
	require.Equal(t, "started 1", describeTimeline(saga.timeline()))

	const start = "registered 1, registered 2, commit decided, committed 1, "
	require.Equal(t, start+"committed 2", describeTimeline(all[0].timeline()))
	require.Nil(t, all[cleanPerSecond].timeline())
	require.Equal(t, start+"commit failed 2, committed 2 x2", describeTimeline(retried.timeline()))
	require.Equal(t, start+"committed 2", describeTimeline(warned.timeline()))
	require.Len(t, warned.timeline().Hazards, 1)
}

// BenchmarkRecording measures the cost of recording a transaction with two branches on a busy server, excluding
// compression.
func BenchmarkRecording(b *testing.B) {
	for _, status := range [][2]protocol.GlobalStatus{
		{protocol.StatusAsyncCommitting, protocol.StatusCommitted}, {protocol.StatusRollbacking, protocol.StatusRollbacked},
	} {
		b.Run(status[1].String(), func(b *testing.B) {
			h, branch := New(Config{}), storage.Branch{ClientID: "shop:1.2.3.4:5", ResourceID: "jdbc:mysql://db/shop", LockKey: "stock:1"}
			open := storage.State{Revision: 3, Branches: []storage.Branch{branch, branch},
				Global: storage.Global{ApplicationID: "shop", Status: protocol.StatusBegin, BeganAt: 1}}
			decided := open
			decided.Global.Status = status[0]
			decision := storage.Batch{XID: "tc:1:2", At: 2, Global: &decided.Global}
			end := storage.Batch{XID: "tc:1:2", At: 3, Finish: &storage.Tombstone{Outcome: status[1]}}
			b.ReportAllocs()
			for b.Loop() {
				h.Progressed(&open, &decision)
				if h.Finished(&decided, &end); h.queued > 1<<20 {
					h.queue = [classLoose + 1][]*chunk{}
					h.queued = 0
				}
			}
		})
	}
}

func TestRegistrationsTellReadsFromWrites(t *testing.T) {
	o := newTestHistory(t).begin(1, "buy", protocol.TypeAT, protocol.TypeTCC, protocol.TypeXA, protocol.TypeXA, protocol.TypeXA).do(
		txn.Report{BranchID: 4, Status: protocol.BranchPhaseOneRDONLY},
		txn.Report{BranchID: 5, Status: protocol.BranchPhaseOneDone, ApplicationData: ext.WithLocksOnly(`{"a":1}`)},
		&txn.Register{ID: 6, Type: protocol.TypeAT, ResourceID: "db", LockKey: "price:1", ApplicationData: ext.LocksOnlyData},
	)
	var got []operator.Access
	for _, e := range Progress(t.Context(), nil, &o.state, nil).Events {
		got = append(got, e.Access)
	}
	require.Equal(t, []operator.Access{"write", "", "", "read", "read", "read"}, got)
}
