package coordinator

import (
	"cmp"
	"context"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/server/advice"
	"github.com/qiao-tx/qiao/server/operator"
	"github.com/qiao-tx/qiao/server/txn"
	"github.com/qiao-tx/qiao/storage"
)

// Operate does to a transaction what a person asks for, who does so from an address, and waits for the outcome: with
// phase-two requests to send, for the answers of their first round. An error is an *operator.Error, or the store's.
func (c *Coordinator) Operate(ctx context.Context, x string, a operator.Action, from string) error {
	return awaitAct(ctx, func(done func(error)) { c.Act(x, a, from, done) })
}

// awaitAct waits for an action, which goes on if ctx ends first.
func awaitAct(ctx context.Context, act func(done func(error))) error {
	answered := make(chan error, 1)
	act(func(err error) { answered <- err })
	select {
	case err := <-answered:
		return err
	case <-ctx.Done():
		return &operator.Error{Code: operator.CodeUnavailable, Message: "the action is not done yet", Remedy: "look at the transaction: it may have been carried out"}
	}
}

// Act is Operate for who does not wait. done is called once, from any goroutine.
func (c *Coordinator) Act(x string, a operator.Action, from string, done func(error)) {
	if err := advice.Check(x, &a); err != nil {
		done(err)
		return
	}
	c.runAsync(func(ctx context.Context) {
		e := txn.Operate{Ask: advice.AskOf(a.Kind), Branch: a.Branch, Seen: a.Revision, Result: a.Result}
		if a.Kind == operator.Rollback {
			e.Cause = "rolled back by an operator: " + a.Reason
		}
		outdated, err := c.outdatedRecords(ctx)
		if err == nil && a.Kind == operator.Resolve {
			err = c.prepareResolve(ctx, x, &e)
		}
		if err != nil {
			done(err)
			return
		}
		var key string
		e.Record = func(d txn.Deed) []storage.Note {
			key = d.State.Global.BusinessKey()
			return append([]storage.Note{recordOf(x, &a, from, d)}, outdated...)
		}
		began := c.nowMillis()
		c.submit(x, e, func(r txn.Reply, err error) {
			if err == nil && r.Refused == nil {
				c.cfg.Logger.Info("an operator has acted on a global transaction", "xid", x, "action", string(a.Kind), "branch", a.Branch,
					"reason", a.Reason, "who", a.Who, "from", from, "status", r.Status.String(), "business_key", key)
			}
			switch {
			case err != nil:
				done(err)
			case r.Refused != nil:
				done(advice.Refused(r.Refused))
			case a.Kind == operator.Resolve:
				c.query(func(ctx context.Context) { done(c.checkResolved(ctx, x, a.Branch, began)) })
			default:
				done(nil)
			}
		})
	})
}

// Reacher is a Dispatcher that knows who would get a phase-two request.
type Reacher interface {
	// Serves reports whether a client is connected that Send would send a phase-two request to.
	Serves(resourceID, clientID string, reach txn.Reach) bool
}

// prepareResolve finds out whether a process may carry out a phase-two request to the branch.
func (c *Coordinator) prepareResolve(ctx context.Context, x string, e *txn.Operate) error {
	s, err := c.cfg.Store.Load(ctx, x)
	b := s.Branch(e.Branch)
	if err != nil || b == nil {
		return err
	}
	if e.Result != "" && (b.Type != protocol.TypeSaga || !txn.Commits(&s)) {
		return &operator.Error{
			Code: operator.CodeBadRequest, Message: "only a step of a saga that goes forward has a result", Remedy: "leave the result out",
		}
	}
	e.Reachable = c.served(&s, b)
	if e.Reachable && txn.Parked(&s) && (b.Type == protocol.TypeTCC || b.Type == protocol.TypeSagaAnnotation) {
		r := c.examineParked(ctx, &s, b)
		e.Reachable, e.Seen = r.Busy || r.Error != "", cmp.Or(e.Seen, txn.Version(&s)) // it has to stay parked
	}
	return nil
}

// served reports whether a process is connected that a phase-two request to the branch would go to.
func (c *Coordinator) served(s *storage.State, b *storage.Branch) bool {
	connected, knows := c.cfg.Dispatcher.(Reacher)
	return !knows || connected.Serves(txn.Receiver(s, b))
}

// checkResolved reports why a branch that a person has put right is still there, if it is: its participant does not
// find it put right, or has not answered since the action began.
func (c *Coordinator) checkResolved(ctx context.Context, x string, branch, began int64) error {
	s, err := c.cfg.Store.Load(ctx, x)
	if err != nil {
		return err
	}
	b, about := s.Branch(branch), branch
	if b != nil && b.Type == protocol.TypeSaga {
		about = protocol.WholeSaga
	}
	if b == nil || about != branch && !stepFails(&s, b) && !txn.IsStopped(&s) { // the next step may
		return nil
	}
	for _, p := range txn.Problems(&s) {
		if p.Branch == about && p.At >= began/1000*1000 { // which is kept in seconds
			return advice.Unresolved(&s, b, p, c.served(&s, b))
		}
	}
	return advice.Unanswered(x, branch)
}

// stepFails reports whether a branch is a step of a saga that has not been done, or undone, as decided.
func stepFails(s *storage.State, b *storage.Branch) bool {
	failed := protocol.BranchPhaseTwoRollbackFailedRetryable
	if txn.Commits(s) {
		failed = protocol.BranchPhaseOneFailed
	}
	return b.Type == protocol.TypeSaga && b.Status == failed
}
