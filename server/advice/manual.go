package advice

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/qiao-tx/qiao/internal/rowdiff"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/server/operator"
	"github.com/qiao-tx/qiao/server/txn"
	"github.com/qiao-tx/qiao/storage"
)

// This file advises an operator on how to finish a branch by hand when its phase two
// keeps failing. For example, a TCC cancel fails every time because of a bug. The
// operator stops the retries, does the cancel's work by hand, and then resolves the
// branch, which tells the coordinator that the branch is finished.
//
// The advice depends on these facts:
//   - The transaction is parked if the coordinator no longer retries it.
//   - A txn.Problem is a branch's last failure. It is final if the service has said that
//     a retry cannot help. Its status is BranchUnknown if the service did not respond.
//   - a.report is the service's answer to the question of whether it is still working on
//     the transaction. If report.Error is set, the service could not tell.

// A manual repair is advised only when the service cannot do the same work at the same time or later: the retries must
// be stopped, and no call may be in flight. Otherwise the work could be done twice.
//
// The console translates every sentence in this file, so keep its translations in step with them.
const (
	stopFirst = "Do nothing by hand while the retries go on, or the work may be done twice. " +
		"If the cause cannot be removed, stop the retries, and look again."
	stillBusy  = "A call may still be in flight, and may yet succeed. Do nothing by hand, and look again in a moment."
	cannotTell = "The service cannot confirm that no call is in flight, so do nothing by hand. "
	checkFirst = "A call that has failed may still have taken effect: check that first, and use its idempotency key. "
	// alreadyDone covers the case in which the offer to resolve a branch disappears while the operator is in the middle
	// of a repair, for example because a node or the service dies.
	alreadyDone = "If somebody has already done the work by hand, do not retry, resume or roll back: " +
		"resolve the branch once that is offered."
)

// adviseManualRepair adds advice on how to finish the blocking branch b by hand. It either offers the resolve action, with which an
// operator declares the branch done, or explains why that is not safe yet.
func (a *adviser) adviseManualRepair(b *storage.Branch) {
	switch {
	case b.Type == protocol.TypeAT && txn.Commits(a.state):
		a.offerResolve(b.ID, nil, "The branch is committed, and only its undo record is left. It ends without deleting that.")
	case b.Type == protocol.TypeAT && !a.hasProblem(b, txn.Problem.Final):
		// The service will finish the branch without help.
	case !txn.Parked(a.state):
		a.Note = stopFirst
	case a.report.Busy:
		a.Note = stillBusy + " " + alreadyDone
		a.InFlight = true
	case b.Type == protocol.TypeSaga:
		a.adviseSagaRepair(b)
	case b.Type == protocol.TypeAT || b.Type == protocol.TypeXA:
		a.adviseDatabaseRepair(b)
	default:
		a.adviseTCCRepair(b)
	}
}

// adviseSagaRepair adds the advice for the failed step of a saga. saga is the placeholder branch that represents all steps.
func (a *adviser) adviseSagaRepair(saga *storage.Branch) {
	step := a.report.Step
	id, _ := strconv.ParseInt(step.Branch, 10, 64)
	work := &operator.Work{Call: step.Name, IdempotencyKey: step.Key, Input: step.Input, Result: step.Result}
	nested := ""
	if step.Nested {
		nested = "The step is a nested saga: this applies to the call that fails in it, and to all its calls that would follow. "
	}
	// wrongDirection is true if the failing call is a compensation although the saga
	// is going forward, or the reverse.
	wrongDirection := step.Undo == txn.Commits(a.state)
	switch {
	case !a.connected(saga):
		a.Note = "Start the saga's application, and look again: only its log shows what is left to do. " + alreadyDone
	case a.report.Error != "":
		a.Note = cannotTell + alreadyDone + " Otherwise remove the cause, and let the retries go on.\n" + a.report.Error
	case a.state.Branch(id) == nil || wrongDirection:
		a.Note = "The saga has no step that can be resolved by hand."
	case step.Undo:
		a.offerResolve(id, work, "First check that the step took effect: if it did not, only resolve it. "+
			"Undo the step by hand, then resolve it. "+nested+checkFirst+"The saga undoes the steps before it.")
	default:
		a.offerResolve(id, work, "Do the step by hand, then resolve it. "+nested+checkFirst+"The saga goes on after it.")
	}
}

// adviseTCCRepair adds the advice for a TCC branch or a compensable call. If the service has a fence (a table that lets
// each phase run at most once), the advice includes an SQL statement that marks the branch as finished in that table.
func (a *adviser) adviseTCCRepair(b *storage.Branch) {
	const (
		branchEnds = "The branch counts as done, and its service gets no further request for it."
		ifChanged  = "Only if it changes a row, do the call's work by hand. " +
			"Otherwise the branch has ended, or was never tried: compare the service's data with the decision. "
		byFence = "Run the statement in the service's database. " + ifChanged
		// A branch is registered before its try runs, so the try may never have run.
		wasTried = "First check in the service's data that the branch's try or call took effect: if it did not, do no work by hand. "
		stopAll  = "If the cause cannot be removed, stop all processes that serve the branch, and look again."
	)
	call := "cancel"
	cancelOnly, _ := ext.ParseCancelOnly(b.ApplicationData)
	if txn.Confirms(a.state, b) {
		call = "confirm"
	} else if b.Type == protocol.TypeSagaAnnotation || cancelOnly.Call != 0 {
		call = "compensate"
	}
	work := &operator.Work{
		Call:           protocol.HideCredentials(b.ResourceID) + " (" + call + ")",
		IdempotencyKey: fmt.Sprintf("xid %s, branch %d", a.state.XID, cmp.Or(cancelOnly.Call, b.ID)),
		Input:          Argument(b), Statement: txn.FenceStatement(a.state, b),
	}

	// The instructions depend on the fence. A participant over HTTP does not declare
	// whether it has one, so it gets a statement and instructions for both cases.
	instructions := wasTried + "Do the call's work by hand, then resolve the branch. " + checkFirst
	if txn.HasFence(b) {
		instructions = byFence + "Then resolve the branch. "
	} else if work.Statement != "" {
		instructions = "If the service has a fence table, run the statement in its database. " + ifChanged +
			"Then resolve the branch. Without a fence table, do the following instead. " + instructions
	}

	unanswered := a.hasProblem(b, func(p txn.Problem) bool { return p.Status == protocol.BranchUnknown })
	switch {
	case a.report.Error != "" && txn.HasFence(b) && len(a.Actions) > 0:
		// The fence statement is safe even though the service's state is unknown: it waits for a call in flight, and
		// blocks later calls. On the next retry, the service then finishes the branch itself.
		retry := &a.Actions[0]
		retry.Consequence += " If the cause cannot be removed, do the following first. " + strings.TrimSpace(byFence)
		retry.Work = work
	case a.report.Error != "":
		a.Note = cannotTell + stopAll + " " + alreadyDone + "\n" + a.report.Error
	case !a.connected(b), unanswered && protocol.IsHTTPClient(b.ClientID):
		// A disconnected service, or an HTTP participant that has not responded, may
		// still be running the call.
		a.offerResolve(b.ID, work, "Make sure that the service's processes have ended, and are not just cut off. "+instructions+branchEnds)
	case unanswered && work.Statement == "":
		a.Note = "The last request was not answered, and may have succeeded: let the retries go on to find out. " + stopAll
		a.offerResolve(b.ID, nil, "Only if you have already done its work by hand. "+branchEnds)
	default:
		a.offerResolve(b.ID, work, instructions+branchEnds)
	}
}

// adviseDatabaseRepair adds the advice for an AT or XA branch. It offers nothing while the service is disconnected, because
// the service has to verify the repair.
func (a *adviser) adviseDatabaseRepair(b *storage.Branch) {
	const howVerified = "XA RECOVER or pg_prepared_xacts lists it. The service checks that it is gone."
	if !a.connected(b) {
		return
	}
	switch {
	case b.Type == protocol.TypeAT && a.hasProblem(b, rowsAlreadyUndone):
		a.offerResolve(b.ID, nil, "This accepts the rows that are already as they were before, and rolls back the rest of the branch. "+
			"If another writer's change has made them so by chance, that change is lost.")
	case b.Type == protocol.TypeAT:
		a.offerResolve(b.ID, &operator.Work{Statement: deleteUndoSQL(a.state.XID, b)},
			"This keeps all rows of the branch as they are now, which may be half of a transaction. "+
				"Run the statement in the service's database. Then resolve the branch. Its locks are released.")
	case txn.Commits(a.state):
		a.offerResolve(b.ID, nil, "Commit the prepared branch in its database, then resolve it. "+howVerified)
	default:
		a.offerResolve(b.ID, nil, "Roll back the prepared branch in its database, then resolve it. "+howVerified)
	}
}

// rowsAlreadyUndone reports whether a rollback stopped at rows that already have the values from before their statement.
func rowsAlreadyUndone(p txn.Problem) bool {
	d := rowdiff.Decode(p.Rows)
	return d != nil && d.Undone
}

// offerResolve offers to resolve a branch, if the state machine would accept that. work describes the manual work to do
// first, and may be nil.
func (a *adviser) offerResolve(branch int64, work *operator.Work, consequence string) {
	// The state machine resolves a saga's step only through the saga's connected
	// application, so Reachable is set for a saga.
	if !wouldAccept(a.state, a.now, txn.Operate{Ask: txn.AskResolve, Branch: branch, Reachable: txn.IsSaga(a.state)}) {
		return
	}
	command := fmt.Sprintf("qiao tx resolve %s %d --reason '…'", a.state.XID, branch)
	if work != nil && work.Result != "" {
		command += " --result '…'"
	}
	if work != nil && work.Call != "" {
		a.Note = "Once you have done the work by hand, only resolve the branch: any other action may do it again."
	}
	a.Actions = append(a.Actions, operator.Offer{
		Kind: operator.Resolve, Branch: branch, Consequence: consequence, Command: command, Work: work,
	})
}

// hasProblem reports whether branch b has a problem that satisfies match.
func (a *adviser) hasProblem(b *storage.Branch, match func(txn.Problem) bool) bool {
	return slices.ContainsFunc(txn.Problems(a.state), func(p txn.Problem) bool { return p.Branch == b.ID && match(p) })
}

// deleteUndoSQL returns the statement that deletes the undo record of branch b.
func deleteUndoSQL(x string, b *storage.Branch) string {
	return fmt.Sprintf("DELETE FROM undo_log WHERE xid = '%s' AND branch_id = %d", strings.ReplaceAll(x, "'", "''"), b.ID)
}
