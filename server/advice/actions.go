package advice

import (
	"fmt"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/server/operator"
	"github.com/qiao-tx/qiao/server/txn"
	"github.com/qiao-tx/qiao/storage"
)

// When a transaction is stuck, the console and `qiao tx show` list the actions that
// an operator can take. This file chooses them:
//   - Retry sends the phase-two requests again now.
//   - Stop ends the automatic retries, and Resume starts them again.
//   - Rollback rolls back an undecided transaction, or makes a saga undo its steps.
//   - Resolve declares one branch finished, after a repair by hand (see manual.go).
//
// A transaction is called parked if the coordinator no longer retries it, and waits
// for an operator. A txn.Problem is a branch's last failure in phase two. It is
// final if the service has said that a retry cannot help.

// Advice holds the actions that an operator can take on a transaction, and the precautions to observe.
type Advice struct {
	Actions []operator.Offer
	// Note describes the precautions for a manual repair, and InFlight is true if a call may still be running. They
	// become the fields Advice and InFlight of operator.Details.
	Note     string
	InFlight bool
}

// adviser holds the arguments of Advise, and the Advice that is being built.
type adviser struct {
	Advice
	state     *storage.State
	now       int64
	connected func(*storage.Branch) bool
	report    ext.Report
}

// Advise lists the actions that can succeed on transaction s at the time now, in Unix milliseconds. connected reports
// whether a client is connected that could receive a branch's phase-two request. report is the service's own account of
// its work, as returned by Coordinator.Examine.
func Advise(s *storage.State, now int64, connected func(*storage.Branch) bool, report ext.Report) Advice {
	a := adviser{Advice: Advice{Actions: []operator.Offer{}}, state: s, now: now, connected: connected, report: report}
	blocking := txn.Blocking(s)
	for _, kind := range []operator.Kind{operator.Retry, operator.Resume, operator.Stop, operator.Rollback} {
		if wouldAccept(s, now, txn.Operate{Ask: askByKind[kind]}) && !a.isFutile(kind, blocking) {
			a.Actions = append(a.Actions, operator.Offer{
				Kind: kind, Consequence: consequence(s, kind), Command: fmt.Sprintf("qiao tx %s %s --reason '…'", kind, s.XID),
			})
		}
	}
	decided := s.Global.Status != protocol.StatusBegin
	sagaIsWaiting := report.Awaits != "" // for a signal or a timer
	if blocking != nil && decided && !sagaIsWaiting {
		a.adviseManualRepair(blocking)
	}
	return a.Advice
}

// isFutile reports whether an action would achieve nothing at the service, although the coordinator would accept it. b is
// the branch that blocks the transaction, or nil.
func (a *adviser) isFutile(kind operator.Kind, b *storage.Branch) bool {
	switch kind {
	case operator.Rollback:
		return a.report.NoUndo
	case operator.Stop:
		return false
	}

	// The remaining actions are Retry and Resume.
	if txn.Commits(a.state) {
		if a.report.NoForward {
			return true // the saga engine would refuse to continue
		}
		if a.report.Awaits != "" && !txn.Parked(a.state) {
			return true // the saga is waiting for a signal or a timer
		}
	}
	// A retry is pointless for a disconnected service, which gets its request as soon as it connects.
	return b != nil && !txn.Parked(a.state) && !a.connected(b)
}

// wouldAccept reports whether the transaction's state machine would accept e. It runs one step and discards the result.
func wouldAccept(s *storage.State, now int64, e txn.Operate) bool {
	_, effects, err := txn.Machine{}.WithDefaults().Step(*s, now, e)
	if err != nil {
		return false
	}
	for _, effect := range effects {
		if reply, ok := effect.(txn.Reply); ok && reply.Refused != nil {
			return false
		}
	}
	return true
}

// consequence describes the effect of an action, for display to the operator.
func consequence(s *storage.State, kind operator.Kind) string {
	direction := "commit"
	if !txn.Commits(s) {
		direction = "roll back"
	}
	switch kind {
	case operator.Retry:
		return "The services are told again, now, to " + direction + " the branches that are left." + repairBeforeRetry(s)
	case operator.Resume:
		return "The services are told again to " + direction + " the branches that are left, now and until they have."
	case operator.Stop:
		return "The services are not told to " + direction + " the branches that are left until the retries are resumed. Rows that are locked stay locked."
	}
	// The remaining action is Rollback.
	if txn.Commits(s) {
		return "The application undoes the steps of the saga, the last first, instead of going on."
	}
	return "All changes of the transaction are undone, and its rows are free afterwards. It cannot be committed any more."
}

// repairBeforeRetry returns a sentence about the repair that must precede a retry,
// if the services would otherwise fail again. It returns "" if none is needed. The
// status BranchUnknown means that a service did not respond, so no cause is known.
func repairBeforeRetry(s *storage.State) string {
	for _, p := range txn.Problems(s) {
		b := s.Branch(p.Branch)
		if b == nil || p.Status == protocol.BranchUnknown || b.Type == protocol.TypeSaga {
			continue
		}
		rollsBackAT := b.Type == protocol.TypeAT && !txn.Commits(s)
		switch {
		case b.Type == protocol.TypeTCC || b.Type == protocol.TypeSagaAnnotation:
			return " Remove the cause of their error first."
		case rollsBackAT && p.Final() && txn.Parked(s):
			return " They fail again unless you remove the cause first: if others have changed rows, set those rows back to the values that the transaction wrote. " +
				"When the transaction has ended, make the others' change again, if it counts. " +
				"A script of qiao tx sql does both: if you use one, change nothing by hand."
		case p.Final():
			return " They fail again unless you remove the cause first."
		}
	}
	return ""
}
