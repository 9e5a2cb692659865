package coordinator

import (
	"context"
	"fmt"
	"sync"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/server/txn"
)

// round collects the responses to phase-two requests that are sent together, such as
// the commit requests for all AT branches of a transaction. The state machine lists
// these requests, called orders, in one txn.Send. When all responses have arrived or
// failed, the round passes them as one event to the transaction's lane, its queue of
// events. One Batch (an atomic write to the store) then records them all. It is safe
// to lose that Batch, because the requests are then sent again.
type round struct {
	c           *Coordinator
	xid         string
	businessKey string // the business key, for the log

	mu          sync.Mutex
	outstanding int
	answers     txn.Answers
}

// startRound starts a round for s. It returns the event that will deliver the round's responses to the lane.
func (c *Coordinator) startRound(xid, businessKey string, s txn.Send) txn.Event {
	r := &round{
		c: c, xid: xid, businessKey: businessKey, outstanding: len(s.Orders),
		answers: txn.Answers{Rollback: s.Rollback, First: s.First, Answers: make([]txn.Answer, 0, len(s.Orders))},
	}
	if len(s.Orders) > 0 {
		c.countRound(xid, 1)
	}
	c.stats.orders.Add(uint64(len(s.Orders)))
	for i := range s.Orders {
		c.resourceWaits.markSent(s.Orders[i].ResourceID, xid)
		c.queues.send(&s.Orders[i], r)
	}
	return &r.answers
}

// onResponse handles the response to one phase-two request, or the error if there
// was no response. A saga that is waiting for a signal or a timer looks like a
// failing saga, so in that case onResponse first asks the saga's application.
func (r *round) onResponse(o *txn.Order, m protocol.Message, err error) {
	a := classifyResponse(o, r.answers.Rollback, m, err)
	inquirer, canAsk := r.c.cfg.Dispatcher.(Inquirer)
	if !canAsk || r.answers.Rollback || !mayBeWaitingSaga(o, a.Status) {
		r.record(o, a)
		return
	}
	r.c.runAsync(func(context.Context) { r.record(o, r.c.checkSagaWaiting(inquirer, o, a)) })
}

// record adds a response to the round, and updates the statistics and
// c.resourceWaits, the list of transactions that wait for a resource.
func (r *round) record(o *txn.Order, a txn.Answer) {
	c := r.c
	if isFinal(a.Status) || a.SagaWaits {
		c.resourceWaits.remove(o.ResourceID, r.xid)
	} else {
		c.resourceWaits.add(c.cfg.Clock(), o.ResourceID, r.xid, r.businessKey, o.ClientID, txn.Problem{Status: a.Status, Text: a.Reason}.Why())
	}
	if a.Status == protocol.BranchUnknown && !a.SagaWaits {
		c.stats.unanswered.Add(1)
	}
	r.addResponse(a)
}

// isFinal reports whether a branch status is final: the phase-two request has succeeded, or has failed permanently.
func isFinal(s protocol.BranchStatus) bool {
	switch s {
	case protocol.BranchPhaseTwoCommitted, protocol.BranchPhaseTwoRollbacked,
		protocol.BranchPhaseTwoCommitFailedUnretryable, protocol.BranchPhaseTwoRollbackFailedUnretryable:
		return true
	}
	return false
}

// addResponse adds a response to the round. After the last response, it enqueues the round's event.
func (r *round) addResponse(a txn.Answer) {
	r.mu.Lock()
	r.answers.Answers = append(r.answers.Answers, a)
	r.outstanding--
	complete := r.outstanding == 0
	r.mu.Unlock()
	if complete {
		r.c.enqueue(r.xid, &r.answers, r)
	}
}

// onReply is called when the lane has handled the round's event. If the responses
// could not be stored, the clients that wait for them get the current status
// instead.
func (r *round) onReply(_ txn.Reply, err error) {
	r.c.countRound(r.xid, -1)
	if err != nil {
		r.c.expireWaiters(r.xid)
		r.c.continueAfterOutage(r.xid, err)
	}
}

// classifyResponse converts the result of a phase-two request into a txn.Answer. An error, or a response of the wrong
// type or for the wrong branch, gives BranchUnknown with a reason.
func classifyResponse(o *txn.Order, rollback bool, m protocol.Message, err error) txn.Answer {
	a := txn.Answer{BranchID: o.BranchID}
	if err != nil {
		a.Reason = err.Error()
		return a
	}
	var outcome *protocol.BranchOutcome
	switch m := m.(type) {
	case *protocol.BranchCommitResult:
		if !rollback {
			outcome = &m.BranchOutcome
		}
	case *protocol.BranchRollbackResult:
		if rollback {
			outcome = &m.BranchOutcome
		}
	}
	switch {
	case outcome == nil:
		a.Reason = fmt.Sprintf("the resource manager answered with a %T", m)
	case outcome.XID != o.XID || outcome.BranchID != o.BranchID:
		a.Reason = fmt.Sprintf("the resource manager answered for branch %d of %q", outcome.BranchID, outcome.XID)
	default:
		a.Status = outcome.Status
		a.Reason = outcome.Message
	}
	if retryable, permanent := retryableForXA[a.Status]; permanent && o.Type == protocol.TypeXA {
		a.Status = retryable
	}
	return a
}

// retryableForXA maps the permanent failure statuses to their retryable counterparts. It applies to XA branches, because a
// prepared XA branch can always be completed eventually. Seata's clients wrongly report a permanent failure when their
// database does not respond (seata-go), or when they lack the resource although another process has it (Java).
var retryableForXA = map[protocol.BranchStatus]protocol.BranchStatus{
	protocol.BranchPhaseTwoCommitFailedUnretryable:   protocol.BranchPhaseTwoCommitFailedRetryable,
	protocol.BranchPhaseTwoRollbackFailedUnretryable: protocol.BranchPhaseTwoRollbackFailedRetryable,
}
