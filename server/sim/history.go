package sim

import (
	"math"

	"github.com/qiao-tx/qiao/protocol"
)

// operation records one request and its response as the client saw them. A linearizability test (history_test.go)
// checks that all operations on a transaction fit one sequential order.
type operation struct {
	xid string
	// requested is the requested decision, or undecided for a status query. registers is true for a branch
	// registration.
	requested decision
	registers bool
	// reported is the decision that the response reports. forgotten is true if the response was that the transaction is
	// unknown, or no longer known.
	reported  decision
	forgotten bool
	answered  bool
	// called and returned are virtual times. An operation without a response may take effect at any time after called.
	called, returned int64
}

// never is the return time of an operation that got no response.
const never = math.MaxInt64

// observe adds a request to the history, and returns a function that records its response.
func (w *world) observe(m protocol.Message) (answered func(protocol.Message)) {
	o := &operation{called: int64(w.now), returned: never}
	switch m := m.(type) {
	case *protocol.GlobalCommit:
		o.xid = m.XID
		o.requested = commit
	case *protocol.GlobalRollback:
		o.xid = m.XID
		o.requested = rollback
	case *protocol.GlobalStatusRequest:
		o.xid = m.XID
	case *protocol.BranchRegister:
		o.xid = m.XID
		o.registers = true
	default:
		return func(protocol.Message) {}
	}
	w.history = append(w.history, o)
	return func(m protocol.Message) {
		if m == nil {
			return
		}
		if result, _ := protocol.ResultOf(m); result.Code != protocol.ResultSuccess {
			return
		}
		o.answered = true
		o.returned = int64(w.now)
		switch m := m.(type) {
		case *protocol.GlobalCommitResult:
			o.recordStatus(m.Status, decisionSeenByJava(m.Status))
		case *protocol.GlobalRollbackResult:
			o.recordStatus(m.Status, decisionOf(m.Status))
		case *protocol.GlobalStatusResult:
			o.recordStatus(m.Status, decisionOf(m.Status))
		}
	}
}

func (o *operation) recordStatus(s protocol.GlobalStatus, said decision) {
	o.reported = said
	o.forgotten = s == protocol.StatusFinished
}
