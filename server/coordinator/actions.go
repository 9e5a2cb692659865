package coordinator

import (
	"fmt"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/server/operator"
	"github.com/qiao-tx/qiao/server/txn"
	"github.com/qiao-tx/qiao/storage"
)

// maxOffers caps the branches that are offered to be resolved.
const maxOffers = 20

// Offers lists the actions that an operator may take on a transaction at now, in Unix milliseconds. connected reports
// whether a client is connected that would get a phase-two request to a branch.
func Offers(s *storage.State, now int64, connected func(*storage.Branch) bool) []operator.Offer {
	offers := []operator.Offer{}
	for _, kind := range []operator.Kind{operator.Retry, operator.Resume, operator.Stop, operator.Rollback} {
		if possible(s, now, txn.Operate{Ask: asks[kind]}) {
			offers = append(offers, operator.Offer{
				Kind: kind, Consequence: consequence(s, kind), Command: fmt.Sprintf("qiao tx %s %s --reason '…'", kind, s.XID),
			})
		}
	}
	var offered []int64
	for _, id := range unresolved(s) {
		b := s.Branch(id)
		if b == nil || slices.Contains(offered, b.ID) || len(offered) == maxOffers || verifiedByService(s, b) && !connected(b) ||
			!possible(s, now, txn.Operate{Ask: txn.AskResolve, Branch: b.ID, Reachable: connected(b)}) {
			continue
		}
		offered = append(offered, b.ID)
		offers = append(offers, operator.Offer{
			Kind: operator.Resolve, Branch: b.ID, Consequence: resolution(s, b),
			Command: fmt.Sprintf("qiao tx resolve %s %d --reason '…'", s.XID, b.ID),
		})
	}
	return offers
}

// unresolved are the branches that have not done as requested. Of a saga that is the step that has failed last, and not
// one of a saga inside it: its engine knows only the outer one by the transaction.
func unresolved(s *storage.State) (branches []int64) {
	for _, p := range txn.Problems(s) {
		branches = append(branches, p.Branch)
	}
	outer := slices.IndexFunc(s.Branches, func(b storage.Branch) bool { return b.Type == protocol.TypeSaga })
	for i := len(s.Branches) - 1; i >= 0 && outer >= 0; i-- {
		if b := &s.Branches[i]; stepFails(s, b) && machineOf(b) == machineOf(&s.Branches[outer]) {
			return append(branches, b.ID)
		}
	}
	return branches
}

func machineOf(step *storage.Branch) string {
	name, _, _ := strings.Cut(step.ResourceID, "#")
	return name
}

// stepFails reports whether a branch is a step of a saga that has not been done, or undone, as decided.
func stepFails(s *storage.State, b *storage.Branch) bool {
	failed := protocol.BranchPhaseTwoRollbackFailedRetryable
	if txn.Commits(s) {
		failed = protocol.BranchPhaseOneFailed
	}
	return b.Type == protocol.TypeSaga && b.Status == failed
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
			return " Remove the cause of their error first. If nobody can: stop all processes that serve the branch, " +
				"correct its data by hand, and resolve it before they start again."
		case p.Final() && b.Type == protocol.TypeAT && !txn.Commits(s):
			return " They fail again unless you remove the cause first: put rows that others have changed back to the values that the reason calls after. " +
				"When the transaction has ended, make the others' change again, if it counts."
		case p.Final():
			return " They fail again unless you remove the cause first."
		}
	}
	return ""
}

// verifiedByService reports whether the service itself looks if a branch is put right, for which it has to be
// connected.
func verifiedByService(s *storage.State, b *storage.Branch) bool {
	return b.Type == protocol.TypeXA || b.Type == protocol.TypeAT && !txn.Commits(s)
}

func resolution(s *storage.State, b *storage.Branch) string {
	switch {
	case b.Type == protocol.TypeSaga && txn.Commits(s):
		return "The step counts as done, and the saga goes on after it. Do its work by hand first. A saga in code cannot go on without the result of a step."
	case b.Type == protocol.TypeSaga:
		return "The step counts as undone, and the saga undoes those before it. Undo it by hand first."
	case b.Type == protocol.TypeAT && !txn.Commits(s):
		return "The service looks at the rows of the branch again. If they are right, or the branch's undo record is deleted, the branch ends and its locks are released."
	case b.Type == protocol.TypeXA:
		return "The service looks for the branch in its database again. If it is not there any more, it ends."
	}
	return "The branch counts as done, and its service gets no order for it any more. Correct its data first."
}
