package txn

import (
	"cmp"
	"fmt"
	"hash/fnv"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/storage"
)

// This file handles an operator's actions: retry, stop, resume, rollback and
// resolve. Each row of a transition table has an event, a condition and a list of
// actions, and the first matching row is taken. The actions change the stored
// transaction, or emit replies and orders, which are phase-two requests.
//
// A transaction is parked if it waits for an operator, either because phase two has
// failed permanently or because the operator has stopped the retries.
// Operate.Reachable says whether a connected process may still carry out an earlier
// request for the branch.

// operations holds the transitions for an operator's actions on a decided transaction. All phases after the decision
// share them, except finished.
//
// No action changes the decision, except that a saga can be turned from going forward to compensating. No action
// removes a branch whose participant may still carry out a harmful phase-two request.
//
// To "resolve" a branch is to declare that the operator has repaired its data by hand.
var operations = []transition{
	{on: onOperate, when: versionChanged, do: []action{refuseChangedVersion}},
	{on: onOperate, when: resumeAskedAndEmpty, do: []action{finishResumed, storeAuditRecord, replyToWaiters, replyNewStatus}},
	{on: onOperate, when: resumeAsked, do: []action{resumePhaseTwo, storeAuditRecord, orderNext, deferReply}},
	{on: onOperate, when: stopAsked, do: []action{stopRetries, storeAuditRecord, replyToWaiters, replyNewStatus}},
	{on: onOperate, when: resolvesUnknownBranch, do: []action{refuseResolveUnknown}},
	{on: onOperate, when: resolvesWrongStep, do: []action{refuseWrongStep}},
	{on: onOperate, when: resolvesStoppedStep, do: []action{stayStopped, storeAuditRecord, orderSagaWithoutStep, deferReply}},
	{on: onOperate, when: resolvesStep, do: []action{resumePhaseTwo, storeAuditRecord, orderSagaWithoutStep, deferReply}},
	{on: onOperate, when: undoesSaga, do: []action{resumePhaseTwo, become(protocol.StatusRollbackRetrying), storeAuditRecord, orderRollback, deferReply}},
	{on: onOperate, when: resolvesByOrder, do: []action{resumePhaseTwo, storeAuditRecord, orderResolved, deferReply}},
	{on: onOperate, when: resolvesLast, do: []action{finishResumed, storeAuditRecord, replyToWaiters, replyNewStatus}},
	{on: onOperate, when: resolvesWithoutRequest, do: []action{removeResolved, resumePhaseTwo, storeAuditRecord, orderNext, replyNewStatus}},
	{on: onOperate, do: []action{refuseInapplicable}},
}

// undecidedOperations holds the transitions for an operator's actions on an undecided transaction. An operator cannot
// commit it, because a registered branch may not have committed its local transaction yet.
var undecidedOperations = []transition{
	{on: onOperate, when: versionChanged, do: []action{refuseChangedVersion}},
	{on: onOperate, when: rollbackAskedAndIdle, do: []action{finish(protocol.StatusRollbacked), storeAuditRecord, replyNewStatus}},
	{on: onOperate, when: rollbackAsked, do: []action{become(protocol.StatusRollbacking), dropIdle, storeAuditRecord, orderRollback, deferReply}},
	{on: onOperate, do: []action{refuseInapplicable}},
}

// requestedAction returns the action that the operator requests, or 0 if the event is not an Operate.
func (st *step) requestedAction() Ask {
	e, _ := st.event.(Operate)
	return e.Ask
}

// asksToResume reports whether the operator asks for the phase-two requests to be sent, and the state allows it. A stopped
// transaction needs AskResume, and any other decided transaction needs AskRetry.
func (st *step) asksToResume() bool {
	wanted := AskRetry
	if IsStopped(st.state) {
		wanted = AskResume
	}
	return st.requestedAction() == wanted && decided(st.state)
}

// branchToResolve returns the branch that the operator asks to resolve. It returns nil for other actions, for an unknown
// branch, and if the transaction is undecided or a saga.
func (st *step) branchToResolve() *storage.Branch {
	if st.requestedAction() != AskResolve || !decided(st.state) || IsSaga(st.state) {
		return nil
	}
	return st.state.Branch(st.event.(Operate).Branch)
}

// verifiedByService reports whether the participant can verify the operator's repair when it gets the phase-two request
// again. An AT participant checks its undo record during a rollback, and an XA participant checks the database's list
// of prepared branches.
func verifiedByService(s *storage.State, b *storage.Branch) bool {
	return b.Type == protocol.TypeXA || (b.Type == protocol.TypeAT && !Commits(s))
}

// lateRequestIsHarmless reports whether a late phase-two request for the branch cannot undo the operator's repair.
func lateRequestIsHarmless(s *storage.State, b *storage.Branch) bool {
	return b.Type == protocol.TypeAT && Commits(s) // An AT commit only deletes the undo record.
}

// inNextRound reports whether the branch belongs to the next round of phase-two requests.
func (st *step) inNextRound(b *storage.Branch) bool {
	orders := st.rollbackOrders
	if Commits(st.state) {
		orders = st.commitOrders
	}
	return slices.ContainsFunc(orders(st.state), func(o Order) bool { return o.BranchID == b.ID })
}

// mayRemoveResolved reports whether a resolved branch may be removed without a phase-two request. That is allowed if its
// participant cannot verify the repair, and no late request can undo the repair.
func (st *step) mayRemoveResolved(b *storage.Branch) bool {
	if b == nil || verifiedByService(st.state, b) {
		return false
	}
	return lateRequestIsHarmless(st.state, b) || !st.event.(Operate).Reachable
}

// These are the conditions for an operator's actions.
var (
	versionChanged = &condition{"the transaction is not as the operator has seen it", func(st *step) bool {
		seen := st.event.(Operate).Seen
		return seen != 0 && seen != Version(st.state)
	}}
	rollbackAsked        = &condition{"asked to roll back", func(st *step) bool { return st.requestedAction() == AskRollback }}
	rollbackAskedAndIdle = &condition{"asked to roll back, and no branch needs a request", func(st *step) bool {
		return st.requestedAction() == AskRollback && idle.holds(st)
	}}
	resumeAsked         = &condition{"asked to retry, or to resume stopped retries", (*step).asksToResume}
	resumeAskedAndEmpty = &condition{"asked to retry or resume, and no branch is left", func(st *step) bool {
		return st.asksToResume() && len(st.state.Branches) == 0 && !IsSaga(st.state)
	}}
	stopAsked = &condition{"asked to stop the retries", func(st *step) bool {
		return st.requestedAction() == AskStop && InPhaseTwo(st.state.Global.Status)
	}}
	resolvesUnknownBranch = &condition{"asked to resolve a branch that is not there", func(st *step) bool {
		return st.requestedAction() == AskResolve && st.state.Branch(st.event.(Operate).Branch) == nil
	}}
	resolvesStep = &condition{"asked to resolve a step of a saga, whose application is connected", func(st *step) bool {
		return st.requestedAction() == AskResolve && IsSaga(st.state) && decided(st.state) && st.event.(Operate).Reachable
	}}
	undoesSaga = &condition{"the saga goes forward, and the operator asks to roll it back", func(st *step) bool {
		return st.requestedAction() == AskRollback && IsSaga(st.state) && decided(st.state) && Commits(st.state)
	}}
	resolvesByOrder = &condition{"asked to resolve a branch of AT or XA whose turn it is", func(st *step) bool {
		b := st.branchToResolve()
		return b != nil && verifiedByService(st.state, b) && st.inNextRound(b)
	}}
	resolvesLast = &condition{"asked to resolve the last branch, and no late request can undo the repair", func(st *step) bool {
		return st.mayRemoveResolved(st.branchToResolve()) && len(st.state.Branches) == 1
	}}
	resolvesWithoutRequest = &condition{"asked to resolve a branch, and no late request can undo the repair", func(st *step) bool {
		return st.mayRemoveResolved(st.branchToResolve())
	}}
)

// These actions carry out or refuse an operator's request.
var (
	storeAuditRecord = action{name: "store the operator's record", run: func(st *step) {
		e := st.event.(Operate)
		if e.Record != nil {
			st.batch.Notes = e.Record(Deed{At: st.now, Revision: st.state.Revision, Before: Status(st.state), After: st.statusAfter(), State: st.state})
		}
	}}
	resumePhaseTwo = action{name: "become …Retrying if it was …Failed or stopped", targetStatus: resumedStatus, run: func(st *step) {
		g := st.global()
		if phaseOfStatus(g.Status) == parked {
			st.emit(Resumed{})
		}
		g.Status = resumedStatus(g.Status)
		g.Attempts = 0
		g.DueAt = st.now + st.AnswerMillis
	}}
	stopRetries = action{name: "become …Failed, marked as stopped; keep the locks", targetStatus: stoppedStatus, run: func(st *step) {
		g := st.global()
		g.Status = failureOf(g.Status)
		g.Attempts = ^g.Attempts // The complement marks the transaction as stopped: see IsStopped.
		g.DueAt = 0
		st.emit(Stopped{Status: shownStatus(g)})
	}}
	finishResumed = action{name: "finish with the decided outcome", targetStatus: outcomeOfAny, run: func(st *step) {
		finishWith(st, outcomeOfAny(st.state.Global.Status))
	}}
	removeResolved = action{name: "remove the branch, with its locks", run: func(st *step) {
		st.batch.Remove = append(st.batch.Remove, st.branchToResolve().ID)
		st.changed = true
	}}
	orderNext = action{isEffect: true, name: "request commits, or a rollback, as decided", run: func(st *step) {
		st.sendPhaseTwo(!Commits(st.state))
	}}
	// orderResolved sends the phase-two request for a resolved branch.
	//
	// An AT request carries the branch's origin, which identifies its database. A service declines the request if the
	// origin may be a different database. If the original database no longer exists, no service would ever accept it.
	// So an operator can stop the retries and then resolve the branch, which sends the request without the origin.
	orderResolved = action{isEffect: true, name: "request as decided; a stopped AT branch goes without its origin", run: func(st *step) {
		b := st.branchToResolve()
		if b.Type != protocol.TypeAT {
			st.sendPhaseTwo(!Commits(st.state))
			return
		}
		orders := st.rollbackOrders(st.stateAfter())
		// The condition resolvesByOrder has checked that the branch is in this round.
		i := slices.IndexFunc(orders, func(o Order) bool { return o.BranchID == b.ID })
		o := &orders[i]
		o.ApplicationData = ext.BranchResolved.AddTo(o.ApplicationData)
		if IsStopped(st.state) {
			o.ApplicationData = ext.WithoutOrigin(o.ApplicationData)
			orders = []Order{*o}
		}
		st.emit(Send{Rollback: true, Orders: orders})
	}}
	orderSagaWithoutStep = action{isEffect: true, name: "continue the saga, without the step", run: func(st *step) {
		e := st.event.(Operate)
		o := sagaOrder(st.stateAfter(), e.Branch)
		if e.Result != "" {
			o.ApplicationData += "\n" + e.Result
		}
		st.emit(Send{Rollback: !Commits(st.state), Orders: []Order{o}})
	}}
	refuseAbsent = action{isEffect: true, name: "refuse: unknown transaction", run: func(st *step) {
		st.refuseOperator(protocol.ExceptionGlobalTransactionNotExist, "compare the XID, and the address of the server",
			"there is no transaction %s here: it ended a while ago, or was never begun", st.state.XID)
	}}
	refuseEnded = action{isEffect: true, name: "refuse: it has ended", run: func(st *step) {
		st.refuseOperator(protocol.ExceptionGlobalTransactionNotExist, "nothing is left to do",
			"transaction %s has ended: %s", st.state.XID, st.state.Outcome)
	}}
	refuseChangedVersion = action{isEffect: true, name: "refuse: look again", run: func(st *step) {
		st.refuseOperator(protocol.ExceptionGlobalTransactionNotActive, "look at it again, and decide anew",
			"transaction %s has moved on since you have seen it: it is %s", st.state.XID, Status(st.state))
	}}
	refuseResolveUnknown = action{isEffect: true, name: "refuse: unknown branch", run: func(st *step) {
		st.refuseOperator(protocol.ExceptionBranchTransactionNotExist, "nothing is left to do for a branch that is done",
			"transaction %s has no branch %d: it is done, or never was", st.state.XID, st.event.(Operate).Branch)
	}}
	refuseInapplicable = action{isEffect: true, name: "refuse, naming what is possible instead", run: func(st *step) {
		var obstacle Obstacle
		why, remedy := st.refusalReason()
		b := st.branchToResolve()
		// If neither the participant nor a fence table protects the repair, the
		// operator should first stop the retries.
		lacksProtection := b != nil && !verifiedByService(st.state, b) && !HasFence(b)
		if lacksProtection && !Parked(st.state) {
			obstacle = RetriesRunning
		}
		st.refuseWithObstacle(obstacle, remedy, "transaction "+st.state.XID+" "+why)
	}}
)

// refuseOperator emits a refusal of the operator's action, with advice on what to do instead.
func (st *step) refuseOperator(code protocol.ExceptionCode, remedy, format string, args ...any) {
	st.emit(Reply{Status: Status(st.state), Refused: &Refusal{Code: code, Message: fmt.Sprintf(format, args...), Remedy: remedy}})
}

// refuseWithObstacle refuses an action that does not fit the transaction's state.
func (st *step) refuseWithObstacle(obstacle Obstacle, remedy, message string) {
	st.emit(Reply{Status: Status(st.state), Refused: &Refusal{
		Code: protocol.ExceptionGlobalTransactionStatusInvalid, Message: message, Remedy: remedy, Obstacle: obstacle,
	}})
}

// refusalReason returns the reason why the operator's action does not apply to the transaction, and advice on what to
// do instead.
func (st *step) refusalReason() (why, remedy string) {
	const retry = "try its outstanding orders again (retry)"
	status := Status(st.state)
	ask := st.requestedAction()
	switch {
	case phaseOf(st.state) == undecided:
		return "is not decided yet", "roll it back (rollback), or leave it to its client until its time-out"
	case !decided(st.state):
		return "has the status " + status.String() + ", which another program has set", "end it with that program"
	case ask == AskResolve && IsSaga(st.state):
		return "is a saga, and no process of its application is connected, which keeps the log of its steps", "start the application, then resolve the branch"
	case ask == AskResolve:
		return st.unresolvableReason()
	case ask == AskRollback && Commits(st.state):
		return "is committed: what its branches have done stands", retry
	case ask == AskRollback:
		return "is being rolled back already: it is " + status.String(), retry
	case IsStopped(st.state):
		return "is stopped", "resume its retries (resume)"
	case ask == AskStop:
		return "is not tried again by itself: it waits for you", "remove what blocks it, then " + retry
	}
	return "is not stopped", retry
}

// unresolvableReason returns the reason and the advice for an existing branch that cannot be resolved at present.
func (st *step) unresolvableReason() (why, remedy string) {
	b := st.branchToResolve()
	if verifiedByService(st.state, b) {
		return fmt.Sprintf("has other branches that come before branch %d", b.ID), "resolve the branch that was registered last first"
	}
	why = fmt.Sprintf("may have a process that still carries out an order to branch %d, and so undoes your repair", b.ID)
	if HasFence(b) {
		return why, "tell the service by its fence, then let the retries go on; " +
			"the work is yours only if this changes a row: " + FenceStatement(st.state, b)
	}
	if Parked(st.state) {
		remedy = "wait until its call has ended; or, "
	}
	return why, remedy + "with all nodes of the coordinator running, stop all processes that serve " +
		protocol.HideCredentials(b.ResourceID) + ", and resolve the branch before they start again"
}

// HasFence reports whether a branch is known to use a TCC fence, the table that makes each of its phases run at most
// once. It returns false for a participant over HTTP, which should have a fence but does not declare it.
func HasFence(b *storage.Branch) bool {
	return !protocol.IsHTTPClient(b.ClientID) && strings.Contains(b.ApplicationData, fenceMarker)
}

// FenceStatement returns an SQL statement that an operator can run in the participant's database. The statement changes
// the branch's fence record from "tried" to the transaction's decision. The result is "" if the branch has no fence; a
// participant over HTTP is assumed to have one.
func FenceStatement(s *storage.State, b *storage.Branch) string {
	if !HasFence(b) && !protocol.IsHTTPClient(b.ClientID) {
		return ""
	}
	endStatus := fenceRolledBack
	if Confirms(s, b) {
		endStatus = fenceCommitted
	}
	cancelOnly, _ := ext.ParseCancelOnly(b.ApplicationData)
	return fmt.Sprintf("UPDATE tcc_fence_log SET status = %d WHERE xid = '%s' AND branch_id = %d AND status = %d",
		endStatus, strings.ReplaceAll(s.XID, "'", "''"), cmp.Or(cancelOnly.Call, b.ID), fenceTried)
}

// fenceMarker occurs in the application data of a branch that has a record in the fence table. The other constants are
// values of that record's status. Once the status says that the branch has ended, a late phase-two request changes
// nothing.
const (
	fenceMarker     = `"useTCCFence":true`
	fenceTried      = 1
	fenceCommitted  = 2
	fenceRolledBack = 3
)

// IsStopped reports whether an operator has stopped the retries of a decided transaction.
//
// A stopped transaction is stored with a …Failed status, so that Seata's coordinator leaves it alone. To
// distinguish it from a real failure, Attempts is stored as its bitwise complement, which is negative: 3 becomes -4.
// Seata's own two Stop statuses also count as stopped.
func IsStopped(s *storage.State) bool {
	return phaseOf(s) == parked && (s.Global.Attempts < 0 || isStopStatus(s.Global.Status))
}

// isStopStatus reports whether s is one of Seata's two statuses for stopped retries.
func isStopStatus(s protocol.GlobalStatus) bool {
	return s == protocol.StatusStopCommitOrCommitRetry || s == protocol.StatusStopRollbackOrRollbackRetry
}

// Attempts returns the number of rounds of phase two that did not finish the transaction.
func Attempts(s *storage.State) int { return int(max(s.Global.Attempts, ^s.Global.Attempts)) } // max undoes the complement: see IsStopped.

// shownStatus returns the status that clients and operators see for an unfinished transaction. It differs from the
// stored status only if the retries are stopped.
func shownStatus(g *storage.Global) protocol.GlobalStatus {
	if g.Attempts < 0 && phaseOfStatus(g.Status) == parked {
		return stoppedStatus(g.Status)
	}
	return g.Status
}

// stoppedStatus returns the status that is shown for a decided transaction with status s while its retries are stopped.
func stoppedStatus(s protocol.GlobalStatus) protocol.GlobalStatus {
	if phaseOfStatus(resumedStatus(s)) == committing {
		return protocol.StatusStopCommitOrCommitRetry
	}
	return protocol.StatusStopRollbackOrRollbackRetry
}

// resumedStatus returns the …Retrying status with which a failed or stopped transaction resumes phase two. It returns other
// statuses unchanged.
func resumedStatus(s protocol.GlobalStatus) protocol.GlobalStatus {
	switch s {
	case protocol.StatusCommitFailed, protocol.StatusCommitRetryTimeout, protocol.StatusStopCommitOrCommitRetry:
		return protocol.StatusCommitRetrying
	case protocol.StatusRollbackFailed, protocol.StatusRollbackRetryTimeout, protocol.StatusStopRollbackOrRollbackRetry:
		return protocol.StatusRollbackRetrying
	case protocol.StatusTimeoutRollbackFailed:
		return protocol.StatusTimeoutRollbackRetrying
	}
	return s
}

// outcomeOfAny is like outcomeOf, but also accepts the status of a failed or stopped transaction.
func outcomeOfAny(s protocol.GlobalStatus) protocol.GlobalStatus { return outcomeOf(resumedStatus(s)) }

// decided reports whether the transaction's status shows a decision to commit or to roll back.
func decided(s *storage.State) bool { return InPhaseTwo(resumedStatus(s.Global.Status)) }

// Commits reports whether the transaction's decision is to commit. Phase two may still be running, or may have failed.
func Commits(s *storage.State) bool {
	return phaseOfStatus(resumedStatus(s.Global.Status)) == committing
}

// Version returns a hash of the facts on which an operator bases an action: the transaction's phase, whether it is
// stopped, and its branch ids. A retry that makes no progress does not change it. It is never 0. See Operate.Seen.
func Version(s *storage.State) uint64 {
	h := fnv.New32a()
	fmt.Fprint(h, phaseOf(s), IsStopped(s))
	for i := range s.Branches {
		fmt.Fprint(h, " ", s.Branches[i].ID)
	}
	return uint64(h.Sum32()) + 1
}
