package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/qiao-tx/qiao/internal/callfault"
	"github.com/qiao-tx/qiao/internal/txlabel"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/tm"
)

// transactions implements tm.Coordinator on top of a Client. It has the requests of
// the transaction manager: begin, commit, rollback and status.
//
// Qiao's extensions to these requests travel in the frame's headers, called the head
// map. Package tm passes their values in the context, in a txlabel.Check. The
// methods here store the coordinator's verdict in the same Check: its result of
// comparing the transaction's branches with the work that the caller knows of.
type transactions struct{ c *Client }

// defaultTransactionName is Seata's default name for a transaction. The client sends it instead of an empty name, because Seata's
// coordinator with a database store fails to begin a transaction without a name (with a NullPointerException in 1.8.0).
const defaultTransactionName = "default"

// Begin starts a global transaction, and returns its XID. It is safe to retry, because an unused transaction times out.
// If the request has a call key that is taken, the XID is empty: see txlabel.CallKey.
func (t transactions) Begin(ctx context.Context, name string, timeout time.Duration) (string, error) {
	check := txlabel.CheckOf(ctx)
	millis, longTimeout := ext.SplitTimeout(timeout)
	extension := ext.Begin{
		BusinessKey: txlabel.Key.From(ctx), RetryOf: check.RetryOf, Inside: check.Inside, NoActions: check.NoActions,
		Checked: check.Checked, Repeatable: check.Repeatable, KeepAlive: check.KeepAliveUntil != nil, Timeout: longTimeout,
	}
	if call := check.CallKey; call.Key != "" {
		extension.CallKey = call.Key
		extension.Attempt = call.Attempt
		extension.Keep = ext.Millis{N: call.Keep.Milliseconds(), Valid: true}
	}
	answer, err := t.call(ctx, "begin", request{
		message: &protocol.GlobalBegin{TimeoutMillis: millis, Name: cmp.Or(name, defaultTransactionName)},
		head:    extension.Head(),
		prefers: ext.CanWaitLong.If(longTimeout.Valid),
	})
	if err != nil {
		return "", err
	}
	result, err := responseAs[*protocol.GlobalBeginResult](answer.Message, "begin", tm.ErrRefused)
	if err != nil {
		return "", err
	}
	begun := ext.ParseBegun(answer.Head)
	check.CallKey.Holder = begun
	if begun.KeyHolder != "" && check.CallKey.Key != "" {
		return "", nil
	}
	if _, _, err := xid.Parse(result.XID); err != nil {
		return "", fmt.Errorf("%w: it answered begin with a %w", tm.ErrRefused, err)
	}

	callfault.Begun(ctx, result.XID)
	if longTimeout.Valid {
		t.c.timeoutWarnings.warn(t.c.log, name, timeout, begun.Timeout)
	}
	check.Answered = true
	check.Verdict = begun.Verdict
	check.RefusesActions = begun.NoActions
	if check.KeepAliveUntil != nil {
		t.c.leases.add(lease{result.XID, time.Now(), check.KeepAliveUntil})
	}
	return result.XID, nil
}

// Commit asks the coordinator to commit a transaction, and returns the resulting status. It retries until the deadline,
// because the transaction has already done all its work.
func (t transactions) Commit(ctx context.Context, id string) (protocol.GlobalStatus, error) {
	check := txlabel.CheckOf(ctx)
	answer, status, err := t.sendDecision(ctx, "commit", request{
		message: &protocol.GlobalCommit{Global: protocol.Global{XID: id}}, xid: id, head: check.Commit.Head(),
	}, t.c.timeouts.Load().tm)
	if err != nil {
		return status, err
	}
	check.InDoubt = answer.inDoubt
	if status != protocol.StatusUnKnown { // A status query has already shown the decision.
		return status, nil
	}

	result, err := responseAs[*protocol.GlobalCommitResult](answer.Message, "commit", tm.ErrRefused)
	if err != nil {
		return protocol.StatusUnKnown, err
	}
	check.Answered = true
	check.Verdict = ext.ParseVerdict(answer.Head)
	check.Undoing = ext.ParseUndoing(answer.Head)

	outcome, fromQiao := actualOutcome(answer.Head, result.Status)
	status = outcome.Status
	if result.Status == protocol.StatusTimeoutRollbacking && !fromQiao {
		status, err = t.statusAfterTimeout(ctx, id)
		if err != nil {
			return status, err
		}
	}
	// The status Finished means that the coordinator does not know the transaction.
	// That proves that it has not committed only if the coordinator says so, and no
	// earlier attempt of this request may have been executed.
	mayHaveCommitted := answer.inDoubt || !outcome.NeverCommitted
	if status == protocol.StatusFinished && mayHaveCommitted {
		return status, fmt.Errorf("commit: %w: it may have been committed, and forgotten since", tm.ErrNotFound)
	}
	return status, nil
}

// statusAfterTimeout queries the real status of a transaction after Seata's coordinator has responded to its commit with
// TimeoutRollbacking.
//
// That coordinator gives this response to every commit request that arrives after the timeout, without checking for an
// earlier decision (see org.apache.seata.server.coordinator.DefaultCore). So the transaction may in fact have
// committed, if the request was a retry after a lost response.
func (t transactions) statusAfterTimeout(ctx context.Context, id string) (protocol.GlobalStatus, error) {
	status, err := t.Status(ctx, id)
	switch {
	case err != nil:
		return protocol.StatusUnKnown, &tm.Unavailable{Op: "commit", Cause: fmt.Errorf(
			"the coordinator reported only that the time-out has passed; ask for the status: %w", err)}
	case status == protocol.StatusBegin:
		return protocol.StatusTimeoutRollbacking, nil // The timeout has passed, so it can no longer commit.
	}
	return status, nil
}

// Rollback asks the coordinator to roll back a transaction, and returns the resulting status. It waits less long for
// the response than Commit does, before it queries the status instead.
func (t transactions) Rollback(ctx context.Context, id string) (protocol.GlobalStatus, error) {
	status, _, err := t.RollbackTelling(ctx, id)
	return status, err
}

// RollbackTelling is like Rollback, but also returns the conflict if the transaction's last lock request was refused.
// It implements tm.ConflictTeller.
func (t transactions) RollbackTelling(ctx context.Context, id string) (status protocol.GlobalStatus, conflict, err error) {
	maxWait := max(t.c.timeouts.Load().tm/attemptsPerTimeout, minAttemptTimeout)
	answer, status, err := t.sendDecision(ctx, "rollback", request{
		message: &protocol.GlobalRollback{Global: protocol.Global{XID: id}}, xid: id,
		head: ext.Rollback{Late: tm.TookTooLong(ctx), Cause: txlabel.Cause.From(ctx), FailedCall: ext.FailedCall(txlabel.FailedCall.From(ctx))}.Head(),
	}, maxWait)
	if err != nil {
		return status, nil, err
	}
	if status != protocol.StatusUnKnown { // A status query has already shown the decision.
		return status, nil, nil
	}

	result, err := responseAs[*protocol.GlobalRollbackResult](answer.Message, "rollback", tm.ErrRefused)
	if err != nil {
		return protocol.StatusUnKnown, nil, err
	}
	txlabel.CheckOf(ctx).Undoing = ext.ParseUndoing(answer.Head)
	outcome, _ := actualOutcome(answer.Head, result.Status)
	if message := outcome.Conflict.Message; message != "" {
		conflict = lockConflict(answer.Response, protocol.Failure(protocol.ExceptionLockKeyConflict, message))
	}
	return outcome.Status, conflict, nil
}

// sendDecision sends a commit or rollback request, and retries until the coordinator has received it. It normally
// returns the response, with StatusUnKnown.
//
// The coordinator may respond only after phase two of the branches, which can take long. So sendDecision waits for the
// response for at most maxWait, and stops early enough before the deadline to query the transaction's status. If that
// status shows a decision, sendDecision returns the status instead of a response.
func (t transactions) sendDecision(caller context.Context, op string, r request, maxWait time.Duration) (answer reply, status protocol.GlobalStatus, err error) {
	ctx := withRequestTimeout(caller, t.c.timeouts.Load().tm)
	defer ctx.release()
	inDoubt := false // inDoubt is true once any attempt may have been executed.
	for {
		left := ctx.timeLeft()
		wait := min(left-left/statusQueryDivisor, maxWait)
		began := time.Now()
		answer, err := t.callWithin(ctx, wait, op, r)
		timedOut := time.Since(began) >= wait
		answer.inDoubt = answer.inDoubt || inDoubt
		unavailable, ok := errors.AsType[*protocol.Unavailable](err)
		if !ok { // The coordinator has responded, or the request cannot be sent at all.
			return answer, protocol.StatusUnKnown, err
		}

		inDoubt = inDoubt || !unavailable.SafeToRetry
		unavailable.SafeToRetry = !inDoubt // This updates err, which must account for the earlier attempts too.
		worthAsking := timedOut || inDoubt
		if ctx.Err() != nil || !worthAsking {
			return answer, protocol.StatusUnKnown, err
		}

		status, statusErr := t.Status(ctx, r.xid)
		if statusErr == nil {
			// Java's coordinator forgets a transaction when it ends, and then reports Finished. Repeating a rollback
			// would give the same status, which package tm judges.
			forgotten := status == protocol.StatusFinished && kindOf(r.message) == kindRollback
			if isDecided(status) || forgotten {
				return answer, status, nil
			}
			if status != protocol.StatusBegin {
				return answer, protocol.StatusUnKnown, err
			}
		}

		// The transaction may still be open. Send the request again if it has timed out, and enough time is left.
		if !timedOut || ctx.timeLeft() < minAttemptTimeout {
			return answer, protocol.StatusUnKnown, err
		}
	}
}

// statusQueryDivisor makes sendDecision reserve one fifth of the remaining time for a status query.
const statusQueryDivisor = 5

// isDecided reports whether s shows that the coordinator has decided to commit or to roll back. StatusFinished does
// not, because it means that the coordinator does not know the transaction.
func isDecided(s protocol.GlobalStatus) bool {
	return s != protocol.StatusUnKnown && s != protocol.StatusBegin && s != protocol.StatusFinished
}

func (t transactions) Status(ctx context.Context, id string) (protocol.GlobalStatus, error) {
	answer, err := t.call(ctx, "status", request{message: &protocol.GlobalStatusRequest{Global: protocol.Global{XID: id}}, xid: id})
	if err != nil {
		return protocol.StatusUnKnown, err
	}
	result, err := responseAs[*protocol.GlobalStatusResult](answer.Message, "status", tm.ErrRefused)
	if err != nil {
		return protocol.StatusUnKnown, err
	}
	txlabel.CheckOf(ctx).Undoing = ext.ParseUndoing(answer.Head)
	return result.Status, nil
}

// actualOutcome returns the outcome of a commit or rollback. Qiao's coordinator sends the actual status in the head map,
// because the status in the message is chosen to suit Java clients. If the head map has no status, actualOutcome uses the
// message's status, and fromQiao is false.
func actualOutcome(head ext.Head, status protocol.GlobalStatus) (o ext.Outcome, fromQiao bool) {
	o, fromQiao = ext.ParseOutcome(head)
	if o.Status == protocol.StatusUnKnown {
		o.Status = status
	}
	return o, fromQiao
}

func (t transactions) call(ctx context.Context, op string, r request) (reply, error) {
	return t.callWithin(ctx, t.c.timeouts.Load().tm, op, r)
}

// callWithin sends a transaction manager's request with the given timeout. It converts a refusal to an error of package
// tm.
func (t transactions) callWithin(ctx context.Context, timeout time.Duration, op string, r request) (reply, error) {
	answer, err := t.c.call(ctx, timeout, op, r)
	if err != nil {
		return answer, err
	}
	result, ok := protocol.ResultOf(answer.Message)
	if !ok || result.Code == protocol.ResultSuccess {
		return answer, nil
	}
	sentinel := tm.ErrRefused
	switch result.Exception {
	case protocol.ExceptionGlobalTransactionNotExist:
		sentinel = tm.ErrNotFound
	case protocol.ExceptionTransactionTimeout:
		sentinel = tm.ErrTimedOut
	}
	return answer, fmt.Errorf("%s: %w: %s (%s)", op, sentinel, result.Message, result.Exception)
}
