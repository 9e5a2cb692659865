package move

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/qiao-tx/qiao/internal/sleep"
	"github.com/qiao-tx/qiao/storage"
)

const (
	// defaultPatience is longer than a database needs for a failover, or Redis needs to load its data.
	defaultPatience = 10 * time.Minute
	// retryInterval is the pause between two attempts.
	retryInterval = 200 * time.Millisecond
)

// retryingStore wraps a store and retries its operations while it is unavailable, for up to patience. It reports the
// reason for the wait to progress.
type retryingStore struct {
	storage.Movable
	name     string // "source" or "destination"
	patience time.Duration
	progress *Progress
}

// retry repeats an idempotent operation while the store is unavailable, up to a time limit.
func (p *retryingStore) retry(ctx context.Context, try func() error) error {
	return p.retryScan(ctx, func(func(int)) error { return try() })
}

// retryScan works like retry, but for a scan, which may take longer than the time limit even when it succeeds. try must
// call onItem after each item, with the item's number.
//
// The time limit restarts whenever the scan gets further than it has before. So a scan that starts over and always
// fails at the same item still times out.
func (p *retryingStore) retryScan(ctx context.Context, try func(onItem func(n int)) error) error {
	lastProgress := time.Now()
	furthest := 0
	onItem := func(n int) {
		if n > furthest {
			lastProgress = time.Now()
			furthest = n
		}
	}
	waiting := false
	for {
		err := try(onItem)
		transient := isTransient(err)
		if waiting && !transient {
			p.progress.setWaiting(p.name, "")
		}
		if !transient || ctx.Err() != nil {
			return err
		}
		if took := time.Since(lastProgress); took > p.patience {
			return fmt.Errorf("the %s has not answered for %v; run the same command again when it does: %w", p.name, took.Round(time.Second), err)
		}
		p.progress.setWaiting(p.name, err.Error())
		waiting = true
		if sleep.For(ctx, retryInterval) != nil {
			return errors.Join(err, ctx.Err())
		}
	}
}

// isTransient reports whether a retry may succeed after err.
func isTransient(err error) bool {
	if errors.Is(err, storage.ErrDamaged) || errors.Is(err, storage.ErrLasting) {
		return false
	}
	return errors.Is(err, storage.ErrUnavailable) || errors.Is(err, storage.ErrUnknown) || errors.Is(err, context.DeadlineExceeded)
}

// Apply implements storage.Store for Batches that write a whole transaction or
// outcome. After an attempt with an unknown outcome, the retry may find the data
// already there and get ErrMoved, the error for an unexpected revision. Apply treats
// that as success, because the final comparison verifies the data.
func (p *retryingStore) Apply(ctx context.Context, b *storage.Batch) error {
	outcomeUnknown := false
	return p.retry(ctx, func() error {
		err := p.Movable.Apply(ctx, b)
		if outcomeUnknown && errors.Is(err, storage.ErrMoved) {
			return nil
		}
		if errors.Is(err, storage.ErrUnknown) {
			outcomeUnknown = true
		}
		return err
	})
}

// Scan implements storage.Store. A retry resumes after the last transaction that was passed to f.
func (p *retryingStore) Scan(ctx context.Context, after int64, f func(storage.State) bool) error {
	n := 0
	return p.retryScan(ctx, func(onItem func(int)) error {
		return p.Movable.Scan(ctx, after, func(s storage.State) bool {
			n++
			defer onItem(n)
			after = s.Global.ID
			return f(s)
		})
	})
}

// CheckLocks implements storage.Store.
func (p *retryingStore) CheckLocks(ctx context.Context, xid string, rows []storage.RowKey) error {
	return p.retry(ctx, func() error { return p.Movable.CheckLocks(ctx, xid, rows) })
}

// LastID implements storage.Store.
func (p *retryingStore) LastID(ctx context.Context) (last int64, err error) {
	err = p.retry(ctx, func() error {
		last, err = p.Movable.LastID(ctx)
		return err
	})
	return last, err
}

// PutNote implements storage.Movable.
func (p *retryingStore) PutNote(ctx context.Context, n storage.Note) error {
	return p.retry(ctx, func() error { return p.Movable.PutNote(ctx, n) })
}

// Notes implements storage.Movable.
func (p *retryingStore) Notes(ctx context.Context, kind string) (notes []storage.Note, err error) {
	err = p.retry(ctx, func() error {
		notes, err = p.Movable.Notes(ctx, kind)
		return err
	})
	return notes, err
}

// Others implements storage.Movable.
func (p *retryingStore) Others(ctx context.Context) (nodes []storage.Node, err error) {
	err = p.retry(ctx, func() error {
		nodes, err = p.Movable.Others(ctx)
		return err
	})
	return nodes, err
}

// scanLocks calls ScanLocks, and starts over if the store was unavailable. It calls begin, unless that is nil, before
// each attempt, so that the caller can reset its state.
func (p *retryingStore) scanLocks(ctx context.Context, begin func(), f func(storage.RowKey, storage.Lock) bool) error {
	return p.retryScan(ctx, func(onItem func(int)) error {
		if begin != nil {
			begin()
		}
		n := 0
		return p.ScanLocks(ctx, func(row storage.RowKey, l storage.Lock) bool {
			n++
			defer onItem(n)
			return f(row, l)
		})
	})
}

// scanOutcomes calls Outcomes, and starts over if the store was unavailable. It calls begin, unless that is nil, before
// each attempt.
func (p *retryingStore) scanOutcomes(ctx context.Context, begin func(), f func(storage.Outcome) bool) error {
	return p.retryScan(ctx, func(onItem func(int)) error {
		if begin != nil {
			begin()
		}
		n := 0
		return p.Outcomes(ctx, func(o storage.Outcome) bool {
			n++
			defer onItem(n)
			return f(o)
		})
	})
}
