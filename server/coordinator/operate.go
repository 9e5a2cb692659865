package coordinator

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"strings"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/server/operator"
	"github.com/qiao-tx/qiao/server/txn"
	"github.com/qiao-tx/qiao/storage"
)

var asks = map[operator.Kind]txn.Ask{
	operator.Retry: txn.AskRetry, operator.Stop: txn.AskStop, operator.Resume: txn.AskResume,
	operator.Rollback: txn.AskRollback, operator.Resolve: txn.AskResolve,
}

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
	if err := checkAction(x, &a); err != nil {
		done(err)
		return
	}
	c.runAsync(func(ctx context.Context) {
		e := txn.Operate{Ask: asks[a.Kind], Branch: a.Branch, Seen: a.Revision, Result: a.Result}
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
				done(refusalOf(r.Refused))
			case a.Kind == operator.Resolve:
				c.query(func(ctx context.Context) { done(c.checkResolved(ctx, x, a.Branch, began)) })
			default:
				done(nil)
			}
		})
	})
}

// These cap what a person may write, in bytes.
const (
	maxReason = 2000
	maxWho    = 200
	maxResult = 8000
)

func checkAction(x string, a *operator.Action) error {
	bad := func(remedy, message string) error {
		return &operator.Error{Code: operator.CodeBadRequest, Message: message, Remedy: remedy}
	}
	a.Reason, a.Who = strings.TrimSpace(a.Reason), strings.TrimSpace(a.Who)
	_, _, err := xid.Parse(x)
	switch {
	case err != nil:
		return bad("an XID has the form host:port:number, as in the services' logs; qiao tx show finds it by a business key", err.Error())
	case asks[a.Kind] == 0:
		return bad("use retry, stop, resume, rollback or resolve", fmt.Sprintf("there is no action %.80q", a.Kind))
	case a.Reason == "":
		return bad("say why: others will read it", "the reason is missing")
	case len(a.Reason) > maxReason || len(a.Who) > maxWho:
		return bad(fmt.Sprintf("at most %d and %d bytes are kept", maxReason, maxWho), "the reason or the name is too long")
	case (a.Kind == operator.Resolve) != (a.Branch != 0):
		return bad("name the branch for resolve, and for nothing else", "the action and the branch do not fit together")
	case a.Result != "" && a.Kind != operator.Resolve:
		return bad("leave the result out", "only resolve takes a result")
	case len(a.Result) > maxResult:
		return bad(fmt.Sprintf("at most %d bytes are allowed", maxResult), "the result is too long")
	case a.Result != "" && !json.Valid([]byte(a.Result)):
		return bad(`write it as qiao tx show describes it; a string needs its quotes, as in '"ch_17"'`, "the result is not JSON")
	}
	return nil
}

// refusalOf is the machine's refusal in the words of the API.
func refusalOf(r *txn.Refusal) error {
	code := operator.CodeRefused
	switch r.Code {
	case protocol.ExceptionGlobalTransactionNotExist, protocol.ExceptionBranchTransactionNotExist:
		code = operator.CodeNotFound
	case protocol.ExceptionGlobalTransactionNotActive:
		code = operator.CodeConflict
	}
	return &operator.Error{Code: code, Message: r.Message, Remedy: r.Remedy}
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
			text := strings.ReplaceAll(p.Why(), b.ResourceID, protocol.HideCredentials(b.ResourceID))
			return &operator.Error{
				Code: operator.CodeRefused, Message: fmt.Sprintf("branch %d is not repaired, according to its service: %s", branch, text), Remedy: remedyOf(&s, b, p, c.served(&s, b)),
			}
		}
	}
	return &operator.Error{
		Code: operator.CodeUnavailable, Message: fmt.Sprintf("the service of branch %d has not answered yet", branch),
		Remedy: "look again in a moment: qiao tx show " + x,
	}
}

// remedyOf says how a person makes the participant find a branch of AT or XA done. Only what the
// participant cannot end by itself is for a person: whoever deletes an undo record because its
// service is away keeps half of a transaction that is rolled back.
func remedyOf(s *storage.State, b *storage.Branch, p txn.Problem, served bool) string {
	switch {
	case b.Type == protocol.TypeSaga && txn.IsStopped(s):
		return "the retries stay stopped; see what is missing, and resolve it again: qiao tx show " + s.XID
	case b.Type == protocol.TypeSaga:
		return "the retries go on: if you have done the work by hand, stop them at once (qiao tx stop); " +
			"wait until the step has ended, which may still succeed, then look again: qiao tx show " + s.XID
	case !served:
		return "start the service: it gets its order within a second, and ends the branch by itself"
	case b.Type == protocol.TypeXA:
		return "stop the retries (qiao tx stop); qiao tx show then says how to end the branch in its database"
	case !p.Final():
		return "remove the cause: the service gets its order again, and ends the branch by itself"
	}
	return "to keep all rows of the branch as they are now, which may be half of what it has done, delete its undo record in its database, then resolve it again: " +
		deleteUndo(s.XID, b)
}
