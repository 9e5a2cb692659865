package coordinator

import (
	"context"
	"fmt"
	"sync"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/server/txn"
)

// round gathers the answers to the phase-two requests of one Send, so that one Batch can record them all. Nobody waits
// for that Batch: a lost answer is asked for again.
type round struct {
	c   *Coordinator
	xid string
	key string // the business key, for the log

	mu          sync.Mutex
	outstanding int
	answers     txn.Answers
}

// dispatch sends the phase-two requests of a Send, and returns the event that will bring their answers.
func (c *Coordinator) dispatch(x, key string, s txn.Send) txn.Event {
	r := &round{
		c: c, xid: x, key: key, outstanding: len(s.Orders),
		answers: txn.Answers{Rollback: s.Rollback, First: s.First, Answers: make([]txn.Answer, 0, len(s.Orders))},
	}
	if len(s.Orders) > 0 {
		c.countRound(x, 1)
	}
	c.stats.orders.Add(uint64(len(s.Orders)))
	for i := range s.Orders {
		c.waits.markSent(s.Orders[i].ResourceID, x)
		c.queues.send(&s.Orders[i], r)
	}
	return &r.answers
}

// end takes what came back for a phase-two request.
func (r *round) end(o *txn.Order, m protocol.Message, err error) {
	a := classifyResponse(o, r.answers.Rollback, m, err)
	clients, canAsk := r.c.cfg.Dispatcher.(Inquirer)
	if !canAsk || r.answers.Rollback || !mayBeWaitingSaga(o, a.Status) {
		r.record(o, a)
		return
	}
	r.c.runAsync(func(context.Context) { r.record(o, r.c.checkWaiting(clients, o, a)) })
}

func (r *round) record(o *txn.Order, a txn.Answer) {
	c := r.c
	if isDone(a.Status) || a.SagaWaits {
		c.waits.remove(o.ResourceID, r.xid)
	} else {
		c.waits.add(c.cfg.Clock(), o.ResourceID, r.xid, r.key, o.ClientID, txn.Problem{Status: a.Status, Text: a.Reason}.Why())
	}
	if a.Status == protocol.BranchUnknown && !a.SagaWaits {
		c.stats.unanswered.Add(1)
	}
	r.answered(a)
}

// isDone reports whether a resource manager has done what it was told, or never will.
func isDone(s protocol.BranchStatus) bool {
	switch s {
	case protocol.BranchPhaseTwoCommitted, protocol.BranchPhaseTwoRollbacked,
		protocol.BranchPhaseTwoCommitFailedUnretryable, protocol.BranchPhaseTwoRollbackFailedUnretryable:
		return true
	}
	return false
}

func (r *round) answered(a txn.Answer) {
	r.mu.Lock()
	r.answers.Answers = append(r.answers.Answers, a)
	r.outstanding--
	complete := r.outstanding == 0
	r.mu.Unlock()
	if complete {
		r.c.enqueue(r.xid, &r.answers, r)
	}
}

func (r *round) onReply(_ txn.Reply, err error) {
	r.c.countRound(r.xid, -1)
	if err != nil {
		r.c.expireWaiters(r.xid)
	}
}

// classifyResponse reads what came back for a phase-two request. Whatever is not its answer counts as none, with the
// reason.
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
		a.Status, a.Reason = outcome.Status, outcome.Message
	}
	if retryable, never := notForXA[a.Status]; never && o.Type == protocol.TypeXA {
		a.Status = retryable
	}
	return a
}

// notForXA are the answers that a branch can never carry out its phase-two request, and what they mean under XA: what
// is prepared there can always be ended. Seata's clients say never when their database does not answer (seata-go), or
// when they do not have the resource, which another process has (Java).
var notForXA = map[protocol.BranchStatus]protocol.BranchStatus{
	protocol.BranchPhaseTwoCommitFailedUnretryable:   protocol.BranchPhaseTwoCommitFailedRetryable,
	protocol.BranchPhaseTwoRollbackFailedUnretryable: protocol.BranchPhaseTwoRollbackFailedRetryable,
}
