package driver

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/qiao-tx/qiao/saga/machine"
	"github.com/qiao-tx/qiao/saga/sagalog"
)

// Log is the log for sagas under way. When it fails, what was to be written or
// read is tried again, and not the work that it tells of: no service is called twice
// for the sake of the log.
type Log struct{ d *Driver }

// Log returns the log for sagas under way.
func (d *Driver) Log() Log { return Log{d} }

// Waits between attempts, and how many there are at least. After them a closing
// engine gives up, and any other when the saga's time is over.
const (
	firstLogWait = 100 * time.Millisecond
	longLogWait  = 5 * time.Second
	logAttempts  = 10
)

// retry takes the outcome of a first attempt, and tries again until one succeeds.
func (l Log) retry(ctx context.Context, id string, err error, again func() error) error {
	wait, from := firstLogWait, time.Now()
	for n := 1; err != nil && !final(err) && ctx.Err() == nil; n++ {
		if n > logAttempts && (l.d.isClosing() || time.Since(from) > l.d.Timeout) {
			break
		}
		l.d.Logger.Warn("saga: the log failed; trying again", "saga", id, "error", err)
		if !Sleep(ctx, wait) {
			break
		}
		wait = min(2*wait, longLogWait)
		err = again()
	}
	if err != nil && ctx.Err() != nil && !errors.Is(err, ErrClosed) {
		err = fmt.Errorf("%w: %w", ErrClosed, err)
	}
	return OutageOf(err)
}

// outage is an error of the log that stopped a saga where it was. Somebody has to go on with it.
type outage struct{ error }

func (e outage) Unwrap() error { return e.error }

// IsOutage tells whether an error is the log's, and says nothing of the saga.
func IsOutage(err error) bool { return errors.As(err, new(outage)) }

// OutageOf marks an error of the log, unless it is one that stays.
func OutageOf(err error) error {
	if err == nil || final(err) {
		return err
	}
	return outage{err}
}

// Write makes a Batch durable, once: before it is written again the log tells whether
// it has it.
func (l Log) Write(ctx context.Context, b *machine.Batch) error {
	id := b.Instance().ID
	err := l.retry(ctx, id, l.d.Store.Write(ctx, b), func() error {
		log, err := l.d.Store.Load(ctx, id)
		if errors.Is(err, sagalog.ErrNotFound) && b.Insert != nil {
			err = nil
		}
		if err != nil || b.In(log) {
			return err
		}
		return l.d.Store.Write(ctx, b)
	})
	if err == nil && b.Restart != nil {
		l.d.hold(b.Restart)
	}
	return err
}

// begun finds out whether an instance is in the log whose first write was not answered.
// The error is sagalog.ErrNotFound if it is not.
func (l Log) begun(ctx context.Context, id string, unanswered error) error {
	return l.retry(ctx, id, unanswered, func() error {
		_, err := l.d.Store.Load(ctx, id)
		return err
	})
}

// Children are those of Store.
func (l Log) Children(ctx context.Context, parentID string) (ids []string, err error) {
	read := func() error { ids, err = l.d.Store.Children(ctx, parentID); return err }
	err = l.retry(ctx, parentID, read(), read)
	return ids, err
}

// Load is that of Driver.
func (l Log) Load(ctx context.Context, id string) (log *machine.Log, of sagalog.Definition, err error) {
	read := func() error { log, of, err = l.d.Load(ctx, id); return err }
	err = l.retry(ctx, id, read(), read)
	return log, of, err
}

// Signals are those of Driver for one instance.
func (l Log) Signals(ctx context.Context, id string, names []string) (rows []*machine.Row, err error) {
	read := func() error { rows, err = l.d.Signals(ctx, []string{id}, names); return err }
	err = l.retry(ctx, id, read(), read)
	return rows, err
}

// final errors stay, however often something is tried.
func final(err error) bool {
	for _, known := range []error{sagalog.ErrValue, sagalog.ErrTaken, sagalog.ErrFenced, sagalog.ErrExists, sagalog.ErrNotFound, sagalog.ErrUnreadable,
		ErrFault, ErrClosed, ErrChanged, ErrNotRegistered, errUndefined} {
		if errors.Is(err, known) {
			return true
		}
	}
	return false
}

// Sleep waits, and tells whether it has done so to the end.
func Sleep(ctx context.Context, wait time.Duration) bool {
	select {
	case <-time.After(wait):
		return true
	case <-ctx.Done():
		return false
	}
}

// surely is a length of values, by the measure of Length, that every log takes.
const surely = 10_000

// Takes returns an error of the class ResultTooLong if the log does not take a
// value as the output of a run.
func (l Log) Takes(output any) error {
	store, ok := l.d.Store.(sagalog.Checker)
	if !ok || Length(output) < surely {
		return nil
	}
	if err := store.Check(&machine.Batch{Done: []*machine.Row{{Output: output}}}); err != nil {
		return &Exception{Class: ResultTooLong, Message: fmt.Sprintf("a result that cannot be logged: %v; answer with less, such as a key", err), Cause: err}
	}
	return nil
}

// ResultTooLong is the class of a result that the log does not take.
const ResultTooLong = "ResultTooLong"

// Length is about that of a value in JSON.
func Length(v any) int {
	n := 8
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
