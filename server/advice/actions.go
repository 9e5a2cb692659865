package advice

import (
	"fmt"
	"slices"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/server/operator"
	"github.com/qiao-tx/qiao/server/txn"
	"github.com/qiao-tx/qiao/storage"
)

// Advice is what an operator can do with a transaction.
type Advice struct {
	Actions []operator.Offer
	// Note and InFlight are Advice and InFlight of operator.Details.
	Note     string
	InFlight bool
}

type adviser struct {
	Advice
	s         *storage.State
	now       int64
	connected func(*storage.Branch) bool
	report    ext.Report
}

// Advise lists the actions that can succeed at now, in Unix milliseconds. connected reports whether a client is
// connected that would get a phase-two request to a branch. report is the result of Coordinator.Examine.
func Advise(s *storage.State, now int64, connected func(*storage.Branch) bool, report ext.Report) Advice {
	a := adviser{Advice{Actions: []operator.Offer{}}, s, now, connected, report}
	b := txn.Blocking(s)
	for _, kind := range []operator.Kind{operator.Retry, operator.Resume, operator.Stop, operator.Rollback} {
		if possible(s, now, txn.Operate{Ask: asks[kind]}) && !a.futile(kind, b) {
			a.Actions = append(a.Actions, operator.Offer{
				Kind: kind, Consequence: consequence(s, kind), Command: fmt.Sprintf("qiao tx %s %s --reason '…'", kind, s.XID),
			})
		}
	}
	if b != nil && s.Global.Status != protocol.StatusBegin && report.Awaits == "" {
		a.manual(b)
	}
	return a.Advice
}

// futile reports whether an action that the coordinator accepts would fail at the service of the blocking branch.
func (a *adviser) futile(kind operator.Kind, b *storage.Branch) bool {
	switch {
	case kind == operator.Rollback:
		return a.report.NoUndo
	case kind == operator.Stop:
		return false
	case txn.Commits(a.s) && (a.report.NoForward || a.report.Awaits != "" && !txn.Parked(a.s)):
		return true
	}
	return b != nil && !txn.Parked(a.s) && !a.connected(b) // it gets its request as soon as it connects
}

// possible asks the machine itself.
func possible(s *storage.State, now int64, e txn.Operate) bool {
	_, effects, err := txn.Machine{}.WithDefaults().Step(*s, now, e)
	return err == nil && !slices.ContainsFunc(effects, func(e txn.Effect) bool {
		r, ok := e.(txn.Reply)
		return ok && r.Refused != nil
	})
}

func consequence(s *storage.State, kind operator.Kind) string {
	way := "commit"
	if !txn.Commits(s) {
		way = "roll back"
	}
	switch kind {
	case operator.Retry:
		return "The services are told again, now, to " + way + " the branches that are left." + beforeRetry(s)
	case operator.Resume:
		return "The services are told again to " + way + " the branches that are left, now and until they have."
	case operator.Stop:
		return "The services are not told to " + way + " the branches that are left until the retries are resumed. Rows that are locked stay locked."
	}
	if txn.Commits(s) {
		return "The application undoes the steps of the saga, the last first, instead of going on."
	}
	return "All changes of the transaction are undone, and its rows are free afterwards. It cannot be committed any more."
}

// beforeRetry says what has to be done first, if the services would fail again.
func beforeRetry(s *storage.State) string {
	for _, p := range txn.Problems(s) {
		b := s.Branch(p.Branch)
		switch {
		case b == nil || p.Status == protocol.BranchUnknown || b.Type == protocol.TypeSaga:
		case b.Type == protocol.TypeTCC || b.Type == protocol.TypeSagaAnnotation:
			return " Remove the cause of their error first."
		case p.Final() && txn.Parked(s) && b.Type == protocol.TypeAT && !txn.Commits(s):
			return " They fail again unless you remove the cause first: put rows that others have changed back to the values that the reason calls after. " +
				"When the transaction has ended, make the others' change again, if it counts. " +
				"A script of qiao tx sql does both: if you use one, change nothing by hand."
		case p.Final():
			return " They fail again unless you remove the cause first."
		}
	}
	return ""
}
