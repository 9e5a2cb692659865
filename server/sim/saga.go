package sim

import (
	"time"

	"github.com/qiao-tx/qiao/protocol"
)

// sagaApp simulates the application that drives sagas and receives their phase-two requests.
type sagaApp struct {
	process
	// carriedOut records, by XID and indexed by decision, which phase-two requests the application has carried out.
	did map[string][3]bool
}

func newSagaApp(w *world) *sagaApp {
	return &sagaApp{process: newProcess(w, "tm#default"), did: make(map[string][3]bool)}
}

// work implements participant; a saga calls its services itself.
func (*sagaApp) work(scope, int, int64, func(bool)) {}

func (a *sagaApp) obey(m protocol.Message) protocol.Message {
	o, decided := orderOf(m)
	if a.w.strikes(nonsense, a.w.plan.Nonsense) {
		return a.nonsense(o, decided)
	}
	did := a.did[o.XID]
	did[decided] = true
	a.did[o.XID] = did
	return result(o, decided, done(decided), "")
}

func (*sagaApp) balance() int64       { return 0 }
func (*sagaApp) unfinished() []string { return nil }

// sagaName marks a saga's global transaction.
const sagaName = "$Saga_order"

// report ends a saga at random in one of three ways: the client reports the outcome, hands the saga to the coordinator
// for retries, or leaves it to time out.
func (t *transaction) report() {
	var s protocol.GlobalStatus
	switch t.w.rng.IntN(5) {
	case 0:
		s = protocol.StatusCommitted
	case 1:
		s = protocol.StatusRollbacked
	case 2:
		s = protocol.StatusCommitRetrying
	case 3:
		s = protocol.StatusRollbackRetrying
	default:
		t.over = true
		return
	}
	t.w.truth.report(t.xid, s)
	t.ask(&protocol.GlobalReport{Global: protocol.Global{XID: t.xid}, Status: s}, decisionOf(s))
	if t.w.chance(0.5) { // The client reports again, which may reverse the saga's direction or end it.
		t.late++
		t.w.after(t.w.between(0, time.Second), func() {
			t.late--
			t.report()
		})
	}
}
