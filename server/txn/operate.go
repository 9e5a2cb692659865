package txn

import (
	"fmt"
	"hash/fnv"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/storage"
)

// operations holds the transitions for an operator's actions on a decided transaction. All phases after the decision
// share them, except finished.
//
// No action changes the decision, except that a saga can be turned from going forward to compensating. No action
// removes a branch whose participant may still carry out a harmful phase-two request.
//
// To "resolve" a branch is to declare that the operator has repaired its data by hand.
var operations = []transition{
	{on: onOperate, when: movedOn, do: []action{refuseMoved}},
	{on: onOperate, when: continuesEmpty, do: []action{finishContinued, record, settle, replyAfter}},
	{on: onOperate, when: continues, do: []action{proceed, record, orderNext, wait}},
	{on: onOperate, when: stops, do: []action{stop, record, settle, replyAfter}},
	{on: onOperate, when: resolvesNothing, do: []action{refuseResolved}},
	{on: onOperate, when: resolvesWrongStep, do: []action{refuseStep}},
	{on: onOperate, when: resolvesStoppedStep, do: []action{stayStopped, record, orderWithout, wait}},
	{on: onOperate, when: resolvesStep, do: []action{proceed, record, orderWithout, wait}},
	{on: onOperate, when: undoesSaga, do: []action{proceed, become(protocol.StatusRollbackRetrying), record, orderRollback, wait}},
	{on: onOperate, when: resolvesByOrder, do: []action{proceed, record, orderResolved, wait}},
	{on: onOperate, when: resolvesLast, do: []action{finishContinued, record, settle, replyAfter}},
	{on: onOperate, when: resolves, do: []action{removeResolved, proceed, record, orderNext, replyAfter}},
	{on: onOperate, do: []action{refuseUnfit}},
}

// undecidedOperations holds the transitions for an operator's actions on an undecided transaction. An operator cannot
// commit it, because a registered branch may not have committed its local transaction yet.
var undecidedOperations = []transition{
	{on: onOperate, when: movedOn, do: []action{refuseMoved}},
	{on: onOperate, when: rollsBackIdle, do: []action{finish(protocol.StatusRollbacked), record, replyAfter}},
	{on: onOperate, when: rollsBack, do: []action{become(protocol.StatusRollbacking), dropIdle, record, orderRollback, wait}},
	{on: onOperate, do: []action{refuseUnfit}},
}

// asked returns the action that the operator requests, or 0 if the event is not an Operate.
func (st *step) asked() Ask {
	e, _ := st.event.(Operate)
	return e.Ask
}

// resumes reports whether the operator asks for the phase-two requests to be sent, and the state allows it. A stopped
// transaction needs AskResume, and any other decided transaction needs AskRetry.
func (st *step) resumes() bool {
	wanted := AskRetry
	if IsStopped(st.s) {
		wanted = AskResume
	}
	return st.asked() == wanted && decided(st.s)
}

// resolved returns the branch that the operator asks to resolve. It returns nil for other actions, for an unknown
// branch, and if the transaction is undecided or a saga.
func (st *step) resolved() *storage.Branch {
	if st.asked() != AskResolve || !decided(st.s) || IsSaga(st.s) {
		return nil
	}
	return st.s.Branch(st.event.(Operate).Branch)
}

// verifiedByService reports whether the participant can verify the operator's repair when it gets the phase-two request
// again. An AT participant checks its undo record during a rollback, and an XA participant checks the database's list
// of prepared branches.
func verifiedByService(s *storage.State, b *storage.Branch) bool {
	return b.Type == protocol.TypeXA || (b.Type == protocol.TypeAT && !Commits(s))
}

// harmless reports whether a late phase-two request for the branch cannot undo the operator's repair.
func harmless(s *storage.State, b *storage.Branch) bool {
	return b.Type == protocol.TypeAT && Commits(s) // An AT commit only deletes the undo record.
}

// inTurn reports whether the branch belongs to the next round of phase-two requests.
func (st *step) inTurn(b *storage.Branch) bool {
	orders := st.rollbackOrders
	if Commits(st.s) {
		orders = st.commitOrders
	}
	return slices.ContainsFunc(orders(st.s), func(o Order) bool { return o.BranchID == b.ID })
}

// mayForget reports whether a resolved branch may be removed without a phase-two request. That is allowed if its
// participant cannot verify the repair, and no late request can undo the repair.
func (st *step) mayForget(b *storage.Branch) bool {
	if b == nil || verifiedByService(st.s, b) {
		return false
	}
	return harmless(st.s, b) || !st.event.(Operate).Reachable
}

// These are the conditions for an operator's actions.
var (
	movedOn = &condition{"the transaction is not as the operator has seen it", func(st *step) bool {
		seen := st.event.(Operate).Seen
		return seen != 0 && seen != Version(st.s)
	}}
	rollsBack     = &condition{"asked to roll back", func(st *step) bool { return st.asked() == AskRollback }}
	rollsBackIdle = &condition{"asked to roll back, and no branch needs a request", func(st *step) bool {
		return st.asked() == AskRollback && idle.holds(st)
	}}
	continues      = &condition{"asked to retry, or to resume stopped retries", (*step).resumes}
	continuesEmpty = &condition{"asked to retry or resume, and no branch is left", func(st *step) bool {
		return st.resumes() && len(st.s.Branches) == 0 && !IsSaga(st.s)
	}}
	stops = &condition{"asked to stop the retries", func(st *step) bool {
		return st.asked() == AskStop && InPhaseTwo(st.s.Global.Status)
	}}
	resolvesNothing = &condition{"asked to resolve a branch that is not there", func(st *step) bool {
		return st.asked() == AskResolve && st.s.Branch(st.event.(Operate).Branch) == nil
	}}
	resolvesStep = &condition{"asked to resolve a step of a saga, whose application is connected", func(st *step) bool {
		return st.asked() == AskResolve && IsSaga(st.s) && decided(st.s) && st.event.(Operate).Reachable
	}}
	undoesSaga = &condition{"the saga goes forward, and the operator asks to roll it back", func(st *step) bool {
		return st.asked() == AskRollback && IsSaga(st.s) && decided(st.s) && Commits(st.s)
	}}
	resolvesByOrder = &condition{"asked to resolve a branch of AT or XA whose turn it is", func(st *step) bool {
		b := st.resolved()
		return b != nil && verifiedByService(st.s, b) && st.inTurn(b)
	}}
	resolvesLast = &condition{"asked to resolve the last branch, and no late request can undo the repair", func(st *step) bool {
		return st.mayForget(st.resolved()) && len(st.s.Branches) == 1
	}}
	resolves = &condition{"asked to resolve a branch, and no late request can undo the repair", func(st *step) bool {
		return st.mayForget(st.resolved())
	}}
)

// These actions carry out or refuse an operator's request.
var (
	record = action{name: "store the operator's record", run: func(st *step) {
		e := st.event.(Operate)
		if e.Record != nil {
			st.batch.Notes = e.Record(Deed{At: st.now, Revision: st.s.Revision, Before: Status(st.s), After: st.statusAfter(), State: st.s})
		}
	}}
	proceed = action{name: "become …Retrying if it was …Failed or stopped", to: continued, run: func(st *step) {
		g := st.global()
		if phaseOfStatus(g.Status) == parked {
			st.emit(Resumed{})
		}
		g.Status = continued(g.Status)
		g.Attempts = 0
		g.DueAt = st.now + st.AnswerMillis
	}}
	stop = action{name: "become …Failed, marked as stopped; keep the locks", to: stopped, run: func(st *step) {
		g := st.global()
		g.Status = failureOf(g.Status)
		g.Attempts = ^g.Attempts // The complement marks the transaction as stopped: see IsStopped.
		g.DueAt = 0
		st.emit(Stopped{Status: shownStatus(g)})
	}}
	finishContinued = action{name: "finish with the decided outcome", to: outcomeOfAny, run: func(st *step) {
		finishWith(st, outcomeOfAny(st.s.Global.Status))
	}}
	removeResolved = action{name: "remove the branch, with its locks", run: func(st *step) {
		st.batch.Remove = append(st.batch.Remove, st.resolved().ID)
		st.changed = true
	}}
	orderNext = action{effect: true, name: "request commits, or a rollback, as decided", run: func(st *step) {
		st.sendPhaseTwo(!Commits(st.s))
	}}
	// orderResolved sends the phase-two request for a resolved branch.
	//
	// An AT request carries the branch's origin, which identifies its database. A service declines the request if the
	// origin may be a different database. If the original database no longer exists, no service would ever accept it.
	// So an operator can stop the retries and then resolve the branch, which sends the request without the origin.
	orderResolved = action{effect: true, name: "request as decided; a stopped AT branch goes without its origin", run: func(st *step) {
		b := st.resolved()
		if b.Type != protocol.TypeAT {
			st.sendPhaseTwo(!Commits(st.s))
			return
		}
		orders := st.rollbackOrders(st.after())
		i := slices.IndexFunc(orders, func(o Order) bool { return o.BranchID == b.ID })
		o := &orders[i]
		o.ApplicationData = ext.BranchResolved.AddTo(o.ApplicationData)
		if IsStopped(st.s) {
			o.ApplicationData = ext.WithoutOrigin(o.ApplicationData)
			orders = []Order{*o}
		}
		st.emit(Send{Rollback: true, Orders: orders})
	}}
	orderWithout = action{effect: true, name: "continue the saga, without the step", run: func(st *step) {
		e := st.event.(Operate)
		o := sagaOrder(st.after(), e.Branch)
		if e.Result != "" {
			o.ApplicationData += "\n" + e.Result
		}
		st.emit(Send{Rollback: !Commits(st.s), Orders: []Order{o}})
	}}
	refuseAbsent = action{effect: true, name: "refuse: unknown transaction", run: func(st *step) {
		st.refuseOperator(protocol.ExceptionGlobalTransactionNotExist, "compare the XID, and the address of the server",
			"there is no transaction %s here: it ended a while ago, or was never begun", st.s.XID)
	}}
	refuseEnded = action{effect: true, name: "refuse: it has ended", run: func(st *step) {
		st.refuseOperator(protocol.ExceptionGlobalTransactionNotExist, "nothing is left to do",
			"transaction %s has ended: %s", st.s.XID, st.s.Outcome)
	}}
	refuseMoved = action{effect: true, name: "refuse: look again", run: func(st *step) {
		st.refuseOperator(protocol.ExceptionGlobalTransactionNotActive, "look at it again, and decide anew",
			"transaction %s has moved on since you have seen it: it is %s", st.s.XID, Status(st.s))
	}}
	refuseResolved = action{effect: true, name: "refuse: unknown branch", run: func(st *step) {
		st.refuseOperator(protocol.ExceptionBranchTransactionNotExist, "nothing is left to do for a branch that is done",
			"transaction %s has no branch %d: it is done, or never was", st.s.XID, st.event.(Operate).Branch)
	}}
	refuseUnfit = action{effect: true, name: "refuse, naming what is possible instead", run: func(st *step) {
		var obstacle Obstacle
		why, remedy := st.refusalReason()
		b := st.resolved()
		lacksProtection := b != nil && !verifiedByService(st.s, b) && !HasFence(b)
		if lacksProtection && !Parked(st.s) {
			obstacle = RetriesRunning
		}
		st.refuseAt(obstacle, remedy, "transaction "+st.s.XID+" "+why)
	}}
)

// refuseOperator emits a refusal of the operator's action, with advice on what to do instead.
func (st *step) refuseOperator(code protocol.ExceptionCode, remedy, format string, args ...any) {
	st.emit(Reply{Status: Status(st.s), Refused: &Refusal{Code: code, Message: fmt.Sprintf(format, args...), Remedy: remedy}})
}

// refuseAt refuses an action that does not fit the transaction's state.
func (st *step) refuseAt(obstacle Obstacle, remedy, message string) {
	st.emit(Reply{Status: Status(st.s), Refused: &Refusal{
		Code: protocol.ExceptionGlobalTransactionStatusInvalid, Message: message, Remedy: remedy, Obstacle: obstacle,
	}})
}

// refusalReason returns the reason why the operator's action does not apply to the transaction, and advice on what to
// do instead.
func (st *step) refusalReason() (why, remedy string) {
	const retry = "try its outstanding orders again (retry)"
	status := Status(st.s)
	ask := st.asked()
	switch {
	case phaseOf(st.s) == undecided:
		return "is not decided yet", "roll it back (rollback), or leave it to its client until its time-out"
	case !decided(st.s):
		return "has the status " + status.String() + ", which another program has set", "end it with that program"
	case ask == AskResolve && IsSaga(st.s):
		return "is a saga, and no process of its application is connected, which keeps the log of its steps", "start the application, then resolve the branch"
	case ask == AskResolve:
		return st.unresolvable()
	case ask == AskRollback && Commits(st.s):
		return "is committed: what its branches have done stands", retry
	case ask == AskRollback:
		return "is being rolled back already: it is " + status.String(), retry
	case IsStopped(st.s):
		return "is stopped", "resume its retries (resume)"
	case ask == AskStop:
		return "is not tried again by itself: it waits for you", "remove what blocks it, then " + retry
	}
	return "is not stopped", retry
}

// unresolvable returns the reason and the advice for an existing branch that cannot be resolved at present.
func (st *step) unresolvable() (why, remedy string) {
	b := st.resolved()
	if verifiedByService(st.s, b) {
		return fmt.Sprintf("has other branches that come before branch %d", b.ID), "resolve the branch that was registered last first"
	}
	why = fmt.Sprintf("may have a process that still carries out an order to branch %d, and so undoes your repair", b.ID)
	if HasFence(b) {
		return why, "tell the service by its fence, then let the retries go on; " +
			"the work is yours only if this changes a row: " + FenceStatement(st.s, b)
	}
	if Parked(st.s) {
		remedy = "wait until its call has ended; or, "
	}
	return why, remedy + "with all nodes of the coordinator running, stop all processes that serve " +
		protocol.HideCredentials(b.ResourceID) + ", and resolve the branch before they start again"
}

// HasFence reports whether a branch is known to use a TCC fence, the table that makes each of its phases run at most
// once. It returns false for a participant over HTTP, which should have a fence but does not declare it.
func HasFence(b *storage.Branch) bool {
	return !protocol.IsHTTPClient(b.ClientID) && strings.Contains(b.ApplicationData, fenced)
}

// FenceStatement returns an SQL statement that an operator can run in the participant's database. The statement changes
// the branch's fence record from "tried" to the transaction's decision. The result is "" if the branch has no fence; a
// participant over HTTP is assumed to have one.
func FenceStatement(s *storage.State, b *storage.Branch) string {
	if !HasFence(b) && !protocol.IsHTTPClient(b.ClientID) {
		return ""
	}
	end := fenceRolledBack
	if Commits(s) {
		end = fenceCommitted
	}
	return fmt.Sprintf("UPDATE tcc_fence_log SET status = %d WHERE xid = '%s' AND branch_id = %d AND status = %d",
		end, strings.ReplaceAll(s.XID, "'", "''"), b.ID, fenceTried)
}

// fenceMarker occurs in the application data of a branch that has a record in the fence table. The other constants are
// values of that record's status. Once the status says that the branch has ended, a late phase-two request changes
// nothing.
const (
	fenced          = `"useTCCFence":true`
	fenceTried      = 1
	fenceCommitted  = 2
	fenceRolledBack = 3
)

// IsStopped reports whether an operator has stopped the retries of a decided transaction.
//
// A stopped transaction is stored with a …Failed status, so that other programs and earlier releases leave it alone. To
// distinguish it from a real failure, Attempts is stored as its bitwise complement, which is negative: 3 becomes -4.
// Seata's own two Stop statuses also count as stopped.
func IsStopped(s *storage.State) bool {
	return phaseOf(s) == parked && (s.Global.Attempts < 0 || isStop(s.Global.Status))
}

// isStopStatus reports whether s is one of Seata's two statuses for stopped retries.
func isStop(s protocol.GlobalStatus) bool {
	return s == protocol.StatusStopCommitOrCommitRetry || s == protocol.StatusStopRollbackOrRollbackRetry
}

// Attempts returns the number of rounds of phase two that did not finish the transaction.
func Attempts(s *storage.State) int { return int(max(s.Global.Attempts, ^s.Global.Attempts)) }

// shownStatus returns the status that clients and operators see for an unfinished transaction. It differs from the
// stored status only if the retries are stopped.
func shownStatus(g *storage.Global) protocol.GlobalStatus {
	if g.Attempts < 0 && phaseOfStatus(g.Status) == parked {
		return stopped(g.Status)
	}
	return g.Status
}

// stopped returns the status that is shown for a decided transaction with status s while its retries are stopped.
func stopped(s protocol.GlobalStatus) protocol.GlobalStatus {
	if phaseOfStatus(continued(s)) == committing {
		return protocol.StatusStopCommitOrCommitRetry
	}
	return protocol.StatusStopRollbackOrRollbackRetry
}

// continued returns the …Retrying status with which a failed or stopped transaction resumes phase two. It returns other
// statuses unchanged.
func continued(s protocol.GlobalStatus) protocol.GlobalStatus {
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
func outcomeOfAny(s protocol.GlobalStatus) protocol.GlobalStatus { return outcomeOf(continued(s)) }

// decided reports whether the transaction's status shows a decision to commit or to roll back.
func decided(s *storage.State) bool { return InPhaseTwo(continued(s.Global.Status)) }

// Commits reports whether the transaction's decision is to commit. Phase two may still be running, or may have failed.
func Commits(s *storage.State) bool { return phaseOfStatus(continued(s.Global.Status)) == committing }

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
