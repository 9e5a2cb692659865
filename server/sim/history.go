package sim

import (
	"math"

	"github.com/qiao-tx/qiao/protocol"
)

// operation is what a client wanted of a transaction and was told, as the client has seen it. A test checks whether all
// that clients saw of a transaction can have happened in some order.
type operation struct {
	xid string
	// wants is the decision that was asked for, undecided for a query; registers: a branch is to be added.
	wants     decision
	registers bool
	// said is what the answer tells; forgotten: that nobody knows the transaction (any more).
	said      decision
	forgotten bool
	answered  bool
	// called and returned are in virtual time; what has no answer may still take effect at any time.
	called, returned int64
}

// never is when an answer comes that does not.
const never = math.MaxInt64

// observe notes a request, and its answer when that is there.
func (w *world) observe(m protocol.Message) (answered func(protocol.Message)) {
	o := &operation{called: int64(w.now), returned: never}
	switch m := m.(type) {
	case *protocol.GlobalCommit:
		o.xid, o.wants = m.XID, commit
	case *protocol.GlobalRollback:
		o.xid, o.wants = m.XID, rollback
	case *protocol.GlobalStatusRequest:
		o.xid = m.XID
	case *protocol.BranchRegister:
		o.xid, o.registers = m.XID, true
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
		o.answered, o.returned = true, int64(w.now)
		switch m := m.(type) {
		case *protocol.GlobalCommitResult:
			o.tell(m.Status, saidToJava(m.Status))
		case *protocol.GlobalRollbackResult:
			o.tell(m.Status, decisionOf(m.Status))
		case *protocol.GlobalStatusResult:
			o.tell(m.Status, decisionOf(m.Status))
		}
	}
}

func (o *operation) tell(s protocol.GlobalStatus, said decision) {
	o.said, o.forgotten = said, s == protocol.StatusFinished
}
