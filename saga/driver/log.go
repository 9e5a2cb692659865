package driver

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/qiao-tx/qiao/internal/backoff"
	"github.com/qiao-tx/qiao/internal/sleep"
	"github.com/qiao-tx/qiao/saga/machine"
	"github.com/qiao-tx/qiao/saga/sagalog"
)

// Log gives running sagas access to the store, and retries reads and writes that fail with transient errors. Only the
// access to the store is repeated, so a failure of the log never causes a second call of a service.
type Log struct{ d *Driver }

// Log returns the store with retries, for use by running sagas.
func (d *Driver) Log() Log { return Log{d} }

// The backoff between attempts grows from firstLogWait to maxLogWait. At least minLogRetries retries are made. After
// that, a closing engine gives up at once, and an open engine gives up after Config.Timeout.
const (
	firstLogWait  = 100 * time.Millisecond
	maxLogWait    = 5 * time.Second
	minLogRetries = 10
)

// retry calls firstAttempt. After a transient error, it calls nextAttempt until that succeeds or the retries are
// exhausted. There are two functions because a repeated write must check whether an earlier attempt took effect, and
// the first attempt need not. id names the saga in log messages and metrics.
func (l Log) retry(ctx context.Context, id string, firstAttempt, nextAttempt func() error) error {
	failing := l.d.failures.log
	defer failing.Done(ctx, l.d.Application, id)
	err := l.d.trackStall(ctx, id, firstAttempt)
	firstFailedAt := time.Now()
	for attempt := 1; err != nil && !isPermanent(err) && ctx.Err() == nil; attempt++ {
		if attempt > minLogRetries && (l.d.isClosing() || time.Since(firstFailedAt) > l.d.Timeout) {
			break
		}
		failing.Failed(ctx, l.d.Application, id, "saga: the log failed; trying again", "saga", id, "error", err)
		if !Sleep(ctx, backoff.Delay(attempt-1, firstLogWait, maxLogWait)) {
			break
		}
		err = l.d.trackStall(ctx, id, nextAttempt)
	}
	if err != nil && ctx.Err() != nil && !errors.Is(err, ErrClosed) {
		err = fmt.Errorf("%w: %w", ErrClosed, err)
	}
	return OutageOf(err)
}

// outage is a transient error of the log. The saga has stopped, and must be recovered.
type outage struct{ error }

func (e outage) Unwrap() error { return e.error }

// IsOutage reports whether err is a transient error of the log, as opposed to a problem of the saga itself.
func IsOutage(err error) bool { return errors.As(err, new(outage)) }

// OutageOf marks an error of the log as an outage, unless it is permanent.
func OutageOf(err error) error {
	if err == nil || isPermanent(err) {
		return err
	}
	return outage{err}
}

// Write makes a Batch, which is one atomic change of a saga's log, durable exactly
// once: before a retry it checks whether the log already has it.
func (l Log) Write(ctx context.Context, b *machine.Batch) error {
	id := b.Instance().ID
	write := func() error { return l.d.Store.Write(ctx, b) }
	writeIfMissing := func() error {
		log, err := l.d.Store.Load(ctx, id)
		// If this batch inserts the instance, a missing instance only means that the batch was not written.
		notInsertedYet := errors.Is(err, sagalog.ErrNotFound) && b.Insert != nil
		if err != nil && !notInsertedYet {
			return err
		}
		written, err := l.wasWritten(ctx, log, b)
		if err != nil {
			return err
		}
		if written {
			return nil
		}
		return write()
	}
	if err := l.retry(ctx, id, write, writeIfMissing); err != nil {
		return err
	}
	if b.Restart != nil && !b.FenceOnly {
		l.d.markOwned(b.Restart)
	}
	return nil
}

// wasWritten reports whether the log contains a batch whose write had an unknown outcome.
//
// A restart is normally recognized by the instance's new Updated time. But two nodes that restart a saga in the same
// millisecond write the same time, so for a restart wasWritten also checks that this node is the owner.
func (l Log) wasWritten(ctx context.Context, log *machine.Log, b *machine.Batch) (bool, error) {
	if !b.In(log) {
		return false, nil
	}
	store, hasOwners := l.d.Store.(sagalog.Owner)
	// Only a top-level saga that has not ended has an owner.
	makesOwner := b.Restart != nil && b.Restart.ParentID == "" && b.Finish == nil
	if !hasOwners || !makesOwner {
		return true, nil
	}
	return store.Owns(ctx, b.Restart.ID)
}

// confirmInsert checks whether an instance is in the log after its first write got no response. unanswered is the error
// of that write; if it is nil, there is nothing to check. confirmInsert returns sagalog.ErrNotFound if the instance is
// missing.
func (l Log) confirmInsert(ctx context.Context, id string, unanswered error) error {
	if unanswered == nil {
		return nil
	}
	return l.retry(ctx, id, func() error { return unanswered }, func() error {
		_, err := l.d.Store.Load(ctx, id)
		return err
	})
}

// Children calls Store.Children with retries.
func (l Log) Children(ctx context.Context, parentID string) (ids []string, err error) {
	read := func() error { ids, err = l.d.Store.Children(ctx, parentID); return err }
	err = l.retry(ctx, parentID, read, read)
	return ids, err
}

// Load calls Driver.Load with retries.
func (l Log) Load(ctx context.Context, id string) (log *machine.Log, definition sagalog.Definition, err error) {
	read := func() error { log, definition, err = l.d.Load(ctx, id); return err }
	err = l.retry(ctx, id, read, read)
	return log, definition, err
}

// Signals calls Driver.Signals for one instance, with retries.
func (l Log) Signals(ctx context.Context, id string, names []string) (rows []*machine.Row, err error) {
	return l.SignalsOf(ctx, []string{id}, names)
}

// SignalsOf calls Driver.Signals with retries. ids holds the id of an instance, optionally followed by the id of its
// mailbox, which holds the signals that were sent before the saga started.
func (l Log) SignalsOf(ctx context.Context, ids, names []string) (rows []*machine.Row, err error) {
	read := func() error { rows, err = l.d.Signals(ctx, ids, names); return err }
	err = l.retry(ctx, ids[0], read, read)
	return rows, err
}

// isPermanent reports whether a retry cannot help.
func isPermanent(err error) bool {
	for _, permanent := range []error{sagalog.ErrValue, sagalog.ErrTaken, sagalog.ErrFenced, sagalog.ErrExists, sagalog.ErrNotFound, sagalog.ErrUnreadable,
		sagalog.ErrUndoRequested, ErrFault, ErrClosed, ErrChanged, ErrNotRegistered, errUndefined} {
		if errors.Is(err, permanent) {
			return true
		}
	}
	return false
}

// Sleep waits for the given duration. It returns false if ctx ends first.
func Sleep(ctx context.Context, wait time.Duration) bool { return sleep.For(ctx, wait) == nil }

// safeLength is the Length below which a value fits into every log without a check.
const safeLength = 10_000

// Takes checks that the log can store a value as the output of a step. If it cannot, Takes returns an Exception of the
// class ResultTooLong.
func (l Log) Takes(output any) error {
	store, ok := l.d.Store.(sagalog.Checker)
	if !ok || Length(output) < safeLength {
		return nil
	}
	if err := store.Check(&machine.Batch{Done: []*machine.Row{{Output: output}}}); err != nil {
		return &Exception{Class: ResultTooLong, Message: fmt.Sprintf("a result that cannot be logged: %v; answer with less, such as a key", err), Cause: err}
	}
	return nil
}

// ResultTooLong is the class of the error that replaces a result that is too long for the log.
const ResultTooLong = "ResultTooLong"

// Length estimates the size of a value in JSON.
func Length(v any) int {
	n := 8 // a rough allowance for a number, or for quotes and punctuation
	switch v := v.(type) {
	case string:
		n += len(v)
	case []any:
		for _, item := range v {
			n += Length(item)
		}
	case map[string]any:
		for key, item := range v {
			n += len(key) + Length(item)
		}
	}
	return n
}
