package txn

import (
	"math"
	"strings"
	"time"

	"github.com/qiao-tx/qiao/internal/backoff"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/storage"
)

// This file defines the actions that the rows of the state machine's transition
// table (table.go) perform. A step is the handling of one event, such as a commit
// request. Its actions build a Batch, the atomic change that the store will make,
// and emit Effects, the replies and requests that are sent once the Batch is
// durable.
//
// An order is a phase-two request, and a round is a set of orders that are sent
// together. DueAt is the time of the transaction's next Tick, which handles a
// timeout or a retry. To park a transaction is to leave it to an operator: DueAt
// becomes 0, and Evidence holds the reason. Labels are small named texts that are
// stored with the transaction.

// action is one operation that a row of the transition table performs. It either adds a change to the step's Batch or
// emits an Effect.
type action struct {
	// name describes the action in STATES.md.
	name string
	run  func(*step)
	// targetStatus returns the status that the action gives a transaction whose status is from. It is used to draw the
	// diagram in STATES.md, and is nil if the action has no arrow there.
	targetStatus func(from protocol.GlobalStatus) protocol.GlobalStatus
	// isEffect is true if the action emits Effects, and false if it changes the Batch.
	isEffect bool
}

// These actions add changes to the Batch.
var (
	createTransaction = action{name: "create the transaction with its time-out", targetStatus: always(protocol.StatusBegin), run: func(st *step) {
		e := st.event.(*Begin)
		timeout := e.TimeoutMillis
		if timeout < 1 {
			timeout = st.DefaultTimeoutMillis
		}
		g := st.global()
		*g = storage.Global{
			ID: e.ID, Status: protocol.StatusBegin,
			ApplicationID: e.ApplicationID, Group: e.Group, Name: e.Name, Labels: e.Labels,
			BeganAt: st.now, TimeoutMillis: timeout, Tracked: e.Tracked,
		}
		g.DueAt = g.Deadline()
	}}
	awaitDeadline = action{name: "schedule the time-out", run: func(st *step) {
		st.global().DueAt = st.state.Global.Deadline()
	}}
	addBranch = action{name: "add the branch and its row locks", run: func(st *step) {
		e := st.event.(*Register)
		m, _ := modeOf(e.Type)
		status := protocol.BranchRegistered
		if e.Claim { // The branch has no work, and only records which delivery of a request may run.
			status = protocol.BranchPhaseOneRDONLY
		}
		st.batch.Add = append(st.batch.Add, storage.Branch{
			ID: e.ID, Type: e.Type, Status: status,
			ResourceID: e.ResourceID, ClientID: e.ClientID,
			LockKey: e.LockKey, Locked: m.locks && storage.NamesRows(e.LockKey), Shared: e.Shared, Groups: e.Groups,
			ApplicationData: e.ApplicationData, RegisteredAt: st.now, RequestKey: e.RequestKey,
		})
		st.changed = true
	}}
	changeBranch = action{name: "change the branch's status and data", run: func(st *step) {
		e := st.event.(Report)
		change := storage.BranchChange{ID: e.BranchID, Status: e.Status}
		if st.unpreparedBranch() != nil {
			// An XA branch's failed PREPARE is stored as an ordinary failure, a
			// status that all of Seata's coordinators know.
			change.Status = protocol.BranchPhaseOneFailed
		}
		if e.ApplicationData != "" {
			change.ApplicationData = &e.ApplicationData
		} else if b := st.state.Branch(e.BranchID); wouldHideFailure(b, e.Status) {
			// The new status of a failed compensation would hide that the saga step
			// itself had failed, so record that in the data.
			marked := markFailed(b.ApplicationData)
			change.ApplicationData = &marked
		}
		st.batch.Change = []storage.BranchChange{change}
		st.changed = true
	}}
	dropIdle            = action{name: "drop branches that need no request", run: func(st *step) { st.drop(nothingToDo) }}
	dropNothingToCommit = action{name: "drop branches that need no request to commit", run: func(st *step) { st.drop(nothingToCommit) }}
	unlock              = action{name: "release all row locks", run: func(st *step) {
		for i := range st.state.Branches {
			if st.state.Branches[i].Locked {
				st.batch.UnlockAll = true
				return
			}
		}
	}}
	removeDone = action{name: "remove the completed branches, with their locks", run: func(st *step) {
		st.batch.Remove = append(st.batch.Remove, st.round.done...)
		st.changed = true
	}}
	becomeRetrying = action{name: "become …Retrying (AsyncCommitting stays as it is)", targetStatus: retryingStatus, run: func(st *step) {
		g := st.global()
		g.Status = retryingStatus(g.Status)
		st.storeFailure()
	}}
	scheduleRetry = action{name: "schedule the next attempt after a growing wait", run: func(st *step) {
		g := st.global()
		attempts := max(g.Attempts, ^g.Attempts) // A stopped transaction stores the complement: see IsStopped.
		g.Attempts = min(attempts, math.MaxInt32-1) + 1
		g.DueAt = st.now + st.backoff(g.Attempts)
	}}
	awaitAnswers = action{name: "schedule the next attempt in case no answer comes", run: func(st *step) {
		st.global().DueAt = st.now + st.AnswerMillis
	}}
	park = action{name: "become …Failed and store the reason; keep the locks", targetStatus: failureOf, run: func(st *step) {
		g := st.global()
		g.Status = failureOf(g.Status)
		g.Evidence = st.round.evidence
		g.DueAt = 0
		st.emit(Ended{Status: g.Status, Evidence: g.Evidence})
	}}
	parkAsReported = action{name: "become the reported status", run: func(st *step) {
		g := st.global()
		g.Status = st.event.(SagaReport).Status
		g.Evidence = "the saga's application reported " + g.Status.String()
		g.DueAt = 0
		st.emit(Ended{Status: g.Status, Evidence: g.Evidence})
	}}
	parkForeignStatus = action{name: "schedule no further attempt and store the reason", run: func(st *step) {
		g := st.global()
		g.Evidence = "another program set the status " + g.Status.String() + ", from which this coordinator cannot continue"
		g.DueAt = 0
		st.emit(Ended{Status: g.Status, Evidence: g.Evidence})
	}}
	finishAsDecided = action{name: "finish with the decided outcome", targetStatus: outcomeOf, run: func(st *step) {
		finishWith(st, outcomeOf(st.state.Global.Status))
	}}
)

// always returns an action.targetStatus function for an action that leads to the same status from every status.
func always(to protocol.GlobalStatus) func(protocol.GlobalStatus) protocol.GlobalStatus {
	return func(protocol.GlobalStatus) protocol.GlobalStatus { return to }
}

// become returns an action that sets the transaction's status. The action also schedules a Tick after AnswerMillis, so
// that the phase-two requests are sent again if no response arrives.
func become(to protocol.GlobalStatus) action {
	return action{name: "become " + to.String(), targetStatus: always(to), run: func(st *step) {
		g := st.global()
		if g.Status == protocol.StatusBegin {
			st.emit(decidedAs(st.state, to))
			g.Labels = withParticipants(st.state).WithResources(st.state.Branches)
		}
		st.storeCause()
		g.Status = to
		g.DueAt = st.now + st.AnswerMillis
	}}
}

// finish returns an action that ends the transaction. The store deletes the transaction, and keeps only a tombstone
// with the outcome.
func finish(outcome protocol.GlobalStatus) action {
	return action{name: "finish " + outcome.String(), targetStatus: always(outcome), run: func(st *step) {
		if st.state.Global.Status == protocol.StatusBegin {
			st.emit(decidedAs(st.state, outcome))
		}
		st.storeCause()
		finishWith(st, outcome)
	}}
}

// storeCause adds the cause of a rollback to the labels, if the event has one.
func (st *step) storeCause() {
	var cause string
	var failedCall ext.FailedCall
	switch e := st.event.(type) {
	case Rollback:
		cause = e.Cause
		failedCall = e.FailedCall
	case SagaReport:
		cause = e.Cause
	case Operate:
		cause = e.Cause
	}
	if cause == "" {
		return
	}

	// The cause is kept longer than the branches, so hide the credentials while their resource ids are known.
	for i := range st.state.Branches {
		id := st.state.Branches[i].ResourceID
		cause = strings.ReplaceAll(cause, id, protocol.HideCredentials(id))
	}
	g := st.global()
	g.Labels = g.Labels.With(storage.LabelCause, protocol.Truncate(cause, protocol.MaxCause))
	// The failed call is the first label to give way, and a truncated address would mislead.
	if with := g.Labels.With(storage.LabelFailedCall, string(failedCall)); with.Get(storage.LabelFailedCall) == string(failedCall) {
		g.Labels = with
	}
}

// withParticipants returns the transaction's labels plus a label that lists the applications of its branches. Phase two
// removes the branches one by one, so the list could not be computed later. A transaction with a single branch needs no
// label, because that branch stays until the end.
func withParticipants(s *storage.State) storage.Labels {
	if len(s.Branches) < 2 {
		return s.Global.Labels
	}
	return s.Global.Labels.With(storage.LabelParticipants, s.Participants())
}

// finishWith adds the transaction's tombstone to the Batch, and emits Ended.
func finishWith(st *step, outcome protocol.GlobalStatus) {
	st.draft.finish = storage.Tombstone{Outcome: outcome, ExpiresAt: st.now + st.RetentionMillis}
	st.batch.Finish = &st.draft.finish
	st.changed = true
	st.emit(Ended{Status: outcome})
}

// These actions emit Effects, which the coordinator carries out once the Batch is durable.
var (
	orderCommit = action{isEffect: true, name: "request commits", run: func(st *step) { st.sendPhaseTwo(false /* rollback */) }}

	orderRollback = action{isEffect: true, name: "request a rollback", run: func(st *step) { st.sendPhaseTwo(true /* rollback */) }}

	reply = action{isEffect: true, name: "reply with the status", run: func(st *step) {
		st.emit(Reply{Status: Status(st.state)})
	}}
	replyNewStatus = action{isEffect: true, name: "reply with the new status", run: func(st *step) {
		st.emit(Reply{Status: st.statusAfter()})
	}}
	replyReported = action{isEffect: true, name: "reply with the reported status", run: func(st *step) {
		st.emit(Reply{Status: st.event.(SagaReport).Status})
	}}
	replyBranch = action{isEffect: true, name: "reply with the branch id", run: func(st *step) {
		st.emit(Reply{Status: st.state.Global.Status, BranchID: st.event.(*Register).ID})
	}}
	replyRegistered = action{isEffect: true, name: "reply with the earlier branch id", run: func(st *step) {
		st.emit(Reply{Status: st.state.Global.Status, BranchID: st.existingBranch().ID})
	}}
	deferReply = action{isEffect: true, name: "keep the caller waiting", run: func(st *step) { st.emit(Wait{}) }}

	replyToWaiters = action{isEffect: true, name: "reply to the waiting caller", run: func(st *step) {
		st.emit(Settled{Status: st.statusAfter()})
	}}

	refuseUnknown = action{isEffect: true, name: "refuse: unknown transaction", run: func(st *step) {
		st.refuse(protocol.ExceptionGlobalTransactionNotExist,
			"global transaction %s does not exist here: it was never begun on this coordinator, or finished", st.state.XID)
	}}
	refuseDuplicate = action{isEffect: true, name: "refuse: the XID is taken", run: func(st *step) {
		st.refuse(protocol.ExceptionBeginFailed, "global transaction %s exists", st.state.XID)
	}}
	refuseDecided = action{isEffect: true, name: "refuse: already decided", run: func(st *step) {
		st.refuse(protocol.ExceptionGlobalTransactionNotActive,
			"global transaction %s takes no more branches: it is %s", st.state.XID, st.statusAfter())
	}}
	refuseMalformed = action{isEffect: true, name: "refuse, naming the mistake", run: func(st *step) {
		st.refuse(protocol.ExceptionBranchRegisterFailed,
			"branch of %s refused: %v", st.state.XID, st.event.(*Register).check())
	}}
	refuseActionInsideTry = action{isEffect: true, name: "refuse: it would be confirmed too early", run: func(st *step) {
		st.refuse(protocol.ExceptionBranchRegisterFailed,
			"%s is a Run in a try, so the action would be confirmed before the try: "+
				"call this service outside of that Run, or give the Run the propagation tm.Supports", st.state.XID)
	}}
	refuseMaxBranches = action{isEffect: true, name: "refuse: too many branches", run: func(st *step) {
		refusal := st.refuse(protocol.ExceptionBranchRegisterFailed,
			"global transaction %s has %d branches, as many as max-branches allows: divide its work among several transactions, or raise that setting of the coordinator",
			st.state.XID, len(st.state.Branches))
		refusal.Detail = ext.CodeMaxBranches
	}}
	refuseLateData = action{isEffect: true, name: "refuse: too late for the rollback", run: func(st *step) {
		st.refuse(protocol.ExceptionGlobalTransactionNotActive,
			"global transaction %s is %s: branch %d may be undone already, without the data that its phase one reports now", st.state.XID, st.statusAfter(), st.event.(Report).BranchID)
	}}
	refuseUnknownBranch = action{isEffect: true, name: "refuse: unknown branch", run: func(st *step) {
		st.refuse(protocol.ExceptionBranchTransactionNotExist,
			"global transaction %s has no branch %d", st.state.XID, st.event.(Report).BranchID)
	}}
	refuseSagaStatus = action{isEffect: true, name: "refuse: not a status of a saga", run: func(st *step) {
		st.refuse(protocol.ExceptionGlobalTransactionStatusInvalid,
			"a saga cannot be reported as %s", st.event.(SagaReport).Status)
	}}
)

// drop removes the branches for which shouldDrop returns true, without a phase-two request.
func (st *step) drop(shouldDrop func(*storage.Branch) bool) {
	for i := range st.state.Branches {
		if b := &st.state.Branches[i]; shouldDrop(b) {
			st.batch.Remove = append(st.batch.Remove, b.ID)
		}
	}
}

// sendPhaseTwo emits the next round of phase-two requests. It chooses them from the state after the Batch, so it must
// run after all actions that change the Batch.
func (st *step) sendPhaseTwo(rollback bool) {
	orders := st.commitOrders
	if rollback {
		orders = st.rollbackOrders
	}
	st.emit(Send{Rollback: rollback, Orders: orders(st.stateAfter()), First: st.firstRound()})
}

// backoff returns the delay before the next round of phase two, in milliseconds, given the number of failed attempts.
func (m Machine) backoff(attempts int32) int64 {
	first := time.Duration(m.RetryMillis) * time.Millisecond
	limit := time.Duration(m.RetryMaxMillis) * time.Millisecond
	return backoff.Delay(int(attempts)-1, first, limit).Milliseconds()
}
