package sim

import (
	"time"

	"github.com/qiao-tx/qiao/protocol"
)

// sagaApp simulates the application that drives sagas and receives their phase-two requests.
type sagaApp struct {
	process
	// carriedOut records, by XID and indexed by decision, which phase-two requests the application has carried out.
	carriedOut map[string][3]bool
}

func newSagaApp(w *world) *sagaApp {
	return &sagaApp{process: newProcess(w, "tm#default"), carriedOut: make(map[string][3]bool)}
}

// work implements participant; a saga calls its services itself.
func (*sagaApp) work(scope, int, int64, func(bool)) {}

func (a *sagaApp) handlePhaseTwo(m protocol.Message) protocol.Message {
	o, decided := orderOf(m)
	if a.w.injectFault(invalidResponse, a.w.plan.Nonsense) {
		return a.randomInvalidResponse(o, decided)
	}
	did := a.carriedOut[o.XID]
	did[decided] = true
	a.carriedOut[o.XID] = did
	return phaseTwoResponse(o, decided, successStatus(decided), "")
}

func (*sagaApp) balance() int64       { return 0 }
func (*sagaApp) unfinished() []string { return nil }

// sagaName is the transaction name by which a saga's global transaction is recognized.
const sagaName = "$Saga_order"

// endSaga ends a saga at random in one of three ways: the client reports the outcome, hands the saga to the coordinator
// for retries, or leaves it to time out.
func (t *transaction) endSaga() {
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
		t.finished = true
		return
	}
	t.w.checker.recordSagaReport(t.xid, s)
	t.requestDecision(&protocol.GlobalReport{Global: protocol.Global{XID: t.xid}, Status: s}, decisionOf(s))
	if t.w.chance(0.5) { // The client reports again, which may reverse the saga's direction or end it.
		t.lateRequests++
		t.w.after(t.w.between(0, time.Second), func() {
			t.lateRequests--
			t.endSaga()
		})
	}
}
