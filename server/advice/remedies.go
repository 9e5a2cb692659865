package advice

import (
	"fmt"
	"strings"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/server/operator"
	"github.com/qiao-tx/qiao/server/txn"
	"github.com/qiao-tx/qiao/storage"
)

// ListStuck is the command that lists the transactions that need an operator.
const ListStuck = "qiao tx list --stuck"

// Show returns the command that explains a transaction.
func Show(x string) string { return "qiao tx show " + x }

// Refused converts a refusal by the transaction's state machine to an API error, with a suggested remedy.
func Refused(r *txn.Refusal) error {
	code := operator.CodeRefused
	switch r.Code {
	case protocol.ExceptionGlobalTransactionNotExist, protocol.ExceptionBranchTransactionNotExist:
		code = operator.CodeNotFound
	case protocol.ExceptionGlobalTransactionNotActive:
		code = operator.CodeConflict
	}
	remedy := r.Remedy
	switch r.Obstacle {
	case txn.RetriesRunning:
		remedy = "stop the retries at once (qiao tx stop); qiao tx show then says how to go on; or, " + remedy
	case txn.OtherStepFails:
		remedy = "qiao tx show names the step that fails"
	}
	return &operator.Error{Code: code, Message: r.Message, Remedy: remedy}
}

// Unresolved returns the error for a resolve action after which branch b still has
// problem p. With a resolve action, an operator declares that a branch has been
// repaired by hand, and the branch's service may then have to verify that. served is
// true if the branch's service is connected.
func Unresolved(s *storage.State, b *storage.Branch, p txn.Problem, served bool) error {
	cause := strings.ReplaceAll(p.Why(), b.ResourceID, protocol.HideCredentials(b.ResourceID))
	return &operator.Error{
		Code: operator.CodeRefused, Message: fmt.Sprintf("branch %d is not repaired, according to its service: %s", b.ID, cause),
		Remedy: repairRemedy(s, b, p, served),
	}
}

// Unanswered returns the error for a resolve action that the branch's service has not verified yet.
func Unanswered(x string, branch int64) error {
	return &operator.Error{
		Code: operator.CodeUnavailable, Message: fmt.Sprintf("the service of branch %d has not answered yet", branch),
		Remedy: "look again in a moment: " + Show(x),
	}
}

// repairRemedy returns instructions for bringing a branch into a state that its service accepts as finished.
//
// It suggests manual work only if the service cannot finish the branch by itself.
// For example, an operator who deleted an undo record merely because the service is
// down would keep half of a transaction that is being rolled back. p.Final means
// that the service has said that a retry cannot help. In the texts, an "order" is a
// phase-two request.
func repairRemedy(s *storage.State, b *storage.Branch, p txn.Problem, served bool) string {
	switch {
	case b.Type == protocol.TypeSaga && txn.IsStopped(s):
		return "the retries stay stopped; see what is missing, and resolve it again: " + Show(s.XID)
	case b.Type == protocol.TypeSaga:
		return "the retries go on: if you have done the work by hand, stop them at once (qiao tx stop); " +
			"wait until the step has ended, which may still succeed, then look again: " + Show(s.XID)
	case !served:
		return "start the service: it gets its order within a second, and ends the branch by itself"
	case b.Type == protocol.TypeXA:
		return "stop the retries (qiao tx stop); qiao tx show then says how to end the branch in its database"
	case !p.Final():
		return "remove the cause: the service gets its order again, and ends the branch by itself"
	}
	return "to keep all rows of the branch as they are now, which may be half of what it has done, delete its undo record in its database, then resolve it again: " +
		deleteUndoSQL(s.XID, b)
}
