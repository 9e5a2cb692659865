package tm

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/qiao-tx/qiao/internal/backoff"
	"github.com/qiao-tx/qiao/internal/inflight"
	"github.com/qiao-tx/qiao/internal/sleep"
	"github.com/qiao-tx/qiao/internal/sqlctx"
	"github.com/qiao-tx/qiao/internal/txlabel"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
)

// This file lets only one attempt of a call commit work. Suppose that a consumer calls Place, times out, and sends the
// call to another replica. Both handlers begin a transaction with the call's first key, which the coordinator gives to
// only one. The other handler waits for that transaction. After a rollback, it takes the call's next key. After a
// commit, its own transactions may only read. DESIGN.md gives the reasons.

// ErrRepeatedCall means that the caller has sent its call again, and that another attempt of that call has committed, or
// may still commit. This attempt's transaction is rolled back, so the work is not done twice. To return the first
// attempt's result instead, use qiao.Once.
var ErrRepeatedCall = errors.New("the call was repeated, and only one attempt may commit")

// callState links a transaction to the call whose handler began it. It is zero if that call cannot be repeated.
type callState struct {
	attempt *inflight.Attempt
	// hasKey is true if the coordinator has given the transaction the call's key with the index keyIndex.
	hasKey   bool
	keyIndex int
	// readOnly is the reason why the transaction must not commit work, or nil.
	readOnly error
}

// maxKeyPoll is the longest pause between the status queries for the holder of a key.
const maxKeyPoll = 200 * time.Millisecond

// requestBegin sends the begin request, and returns the new XID. check holds the request's extensions. In the handler of a
// call that may be repeated, requestBegin also takes a key of that call, and sets t.call.
func (t *Tx) requestBegin(ctx context.Context, check *txlabel.Check) (string, error) {
	send := func() (string, error) {
		t.started = time.Now()
		x, err := t.manager.coordinator.Begin(check.With(txlabel.Key.With(ctx, t.businessKey)), t.name, t.timeout)
		t.manager.degrade.record(ctx, err)
		return x, err
	}
	attempt := inflight.AttemptOf(ctx)
	// A saga's step or compensation must be able to run, whichever handler drives the saga.
	if attempt == nil || sqlctx.IsCallback(ctx) {
		return send()
	}

	for {
		key, index, lost := attempt.NextKey()
		check.CallKey = txlabel.CallKey{Key: key, Attempt: attempt.Number, Keep: attempt.Keep}
		x, err := send()
		switch holder := check.CallKey.Holder; {
		case err != nil:
			return "", err
		case holder.KeyHolder == "":
			hasKey := holder.Attempt == attempt.Number
			if key != "" && !hasKey && attempt.Repeat {
				lost = fmt.Errorf("%w: this coordinator cannot tell whether an earlier attempt has; "+
					"use a current Qiao server, or qiao.Once", ErrRepeatedCall)
			}
			t.call = callState{attempt: attempt, hasKey: hasKey, keyIndex: index, readOnly: lost}
			return x, nil
		case holder.Attempt == attempt.Number:
			// This attempt holds the key already: in an enclosing or concurrent transaction, or in one whose begin got no response.
			attempt.Pass(index)
		default:
			if err := t.awaitHolder(ctx, attempt, index, holder); err != nil {
				return "", err
			}
		}
	}
}

// awaitHolder waits until the transaction of another attempt has committed or is undone, and records that in attempt. The
// transaction holds the key with the given index.
func (t *Tx) awaitHolder(ctx context.Context, attempt *inflight.Attempt, index int, holder ext.Begun) error {
	ctx, cancel := context.WithTimeout(ctx, t.timeout)
	defer cancel()
	for round := 0; ; round++ {
		status, err := t.manager.Status(ctx, holder.KeyHolder)
		switch {
		case err != nil:
		case status == protocol.StatusRollbacked, status == protocol.StatusTimeoutRollbacked:
			attempt.Pass(index)
			return nil
		case commitOutcome(holder.KeyHolder, status) == nil:
			attempt.Lose(fmt.Errorf("%w: another attempt has committed %s", ErrRepeatedCall, holder.KeyHolder))
			return nil
		case isFinal(status): // It needs an operator, or the coordinator has forgotten it.
			attempt.Lose(fmt.Errorf("%w: another attempt may have left work in %s (status %s)", ErrRepeatedCall, holder.KeyHolder, status))
			return nil
		default:
			err = sleep.For(ctx, backoff.Delay(round, firstPoll, maxKeyPoll))
		}
		if err != nil { // Do not wrap err: if the result matched ErrUnavailable, the caller would send a new call.
			return fmt.Errorf("%w: another attempt may still commit %s (%v)", ErrRepeatedCall, holder.KeyHolder, err)
		}
	}
}

// restrictToReads refuses the branches that this process registers for t, if another attempt of its call may have
// committed. The work of called services is noticed only by refuseRepeatedWork.
func (t *Tx) restrictToReads() {
	if t.call.readOnly != nil {
		t.call.attempt.MakeReadOnly(t.xid, t.call.readOnly)
	}
}

// refuseRepeatedWork prevents the commit of a transaction that may only read, and has work.
func (t *Tx) refuseRepeatedWork() {
	if t.call.readOnly != nil && t.scope.MayHaveWork() {
		t.setRollbackOnly(t.call.readOnly)
	}
}

// explainRepeat adds ErrRepeatedCall to the error of a transaction that may only read. Its function may have failed only
// because the work is already done, as with a duplicate key.
func (t *Tx) explainRepeat(err error) error {
	if err == nil || t.call.readOnly == nil || errors.Is(err, ErrRepeatedCall) {
		return err
	}
	return joinErrors(t.call.readOnly, err)
}

// settleKey records t's outcome in its attempt, so that the attempt's next begin need not ask the coordinator for it.
func (t *Tx) settleKey() {
	if !t.call.hasKey {
		return
	}
	switch s, status := t.current(); {
	case s == committed:
		t.call.attempt.Win()
	case s.rollsBack() && status != protocol.StatusFinished: // With Finished, the begin may have been lost, and its key too.
		t.call.attempt.Pass(t.call.keyIndex)
	}
}
