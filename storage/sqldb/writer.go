package sqldb

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/qiao-tx/qiao/internal/backoff"
	"github.com/qiao-tx/qiao/storage"
	"github.com/qiao-tx/qiao/storage/shared"
)

const (
	// maxGroup bounds the Batches of one SQL transaction, and maxGroupRows the rows
	// that they lock; one Batch alone may lock more.
	maxGroup     = 256
	maxGroupRows = 4000
	// gatherShare: an SQL transaction waits for its callers for such a part of the time
	// that the last one took.
	gatherShare = 4
	// maxAttempts is how often a group is tried that others are in the way of.
	maxAttempts = 20
	// lostAttempts is how often one is tried whose connection fails.
	lostAttempts = 3
)

// request is one caller's Batch.
type request struct {
	batch *storage.Batch
	// done gets the outcome, on the goroutine that writes.
	done  func(error)
	since time.Time
}

// limits are those of one SQL transaction.
var limits = shared.Limits[request]{Requests: maxGroup, Size: maxGroupRows, Of: func(r request) (rows int) {
	for i := range r.batch.Add {
		rows += 1 + len(r.batch.Add[i].LockKey)/8 // about a row for eight bytes
	}
	return rows
}}

// writer carries out groups, one after the other: more at a time would be smaller ones,
// and what an SQL transaction costs besides its rows is much of it.
type writer struct {
	s *Store
	// mark is the row of qiao_ids that has the number of the latest SQL transaction,
	// commits. The numbers began with first.
	mark, commits, first int64
	// keysPurged is when expired keys were last deleted, by the clock of the Batches.
	keysPurged int64
}

// write carries out what was queued together.
func (w *writer) write(requests []request) {
	if requests = w.s.rejectStale(requests); len(requests) > 0 {
		began := time.Now()
		w.writeAll(requests)
		w.s.queue.Gather(len(requests), time.Since(began)/gatherShare)
	}
}

// writeAll carries out one group. When the database refuses the whole of it, which
// may be the fault of one Batch, each is tried by itself.
func (w *writer) writeAll(requests []request) { w.writeBefore(requests, false) }

// writeBefore is writeAll; others reports whether more wait for its end than the queue has.
func (w *writer) writeBefore(requests []request, others bool) {
	batches := make([]*storage.Batch, len(requests))
	for i, r := range requests {
		batches[i] = r.batch
	}
	results, err := w.commit(batches, others)
	if len(requests) > 1 && (errors.Is(err, errRefused) || errors.Is(err, errLockTimeout) || errors.Is(err, storage.ErrFull)) {
		for i := range requests {
			if one := w.s.rejectStale(requests[i : i+1]); len(one) > 0 {
				w.writeBefore(one, true)
			}
		}
		return
	}
	for i, r := range requests {
		if err != nil {
			r.done(err)
		} else {
			r.done(results[i])
		}
	}
}

// errRefused: the database did not take a statement for what it says. It may be the fault of one Batch, or the store's user
// lacks a right.
var errRefused error = storage.Lasting("the database refused it")

// commit decides the Batches and makes what they amount to durable. It returns the
// result of each, or the error of all.
func (w *writer) commit(batches []*storage.Batch, others bool) ([]error, error) {
	s := w.s
	started := time.Now()
	for attempt := 1; ; attempt++ {
		g := newGroup(batches)
		g.uncached = attempt > 1
		wrote, err := w.try(g)
		if err == nil {
			s.count(g, wrote)
			return g.results, nil
		}
		s.cache.invalidate(g)
		again, err := s.classifyFailure(err, attempt)
		if !again || time.Since(started) > s.timeout || errors.Is(err, errLockTimeout) && s.stopAfterLockTimeout(batches, others) {
			return nil, err
		}
		select {
		case <-time.After(backoff.Delay(attempt-1, time.Millisecond, 50*time.Millisecond)):
		case <-s.ending:
			return nil, storage.ErrClosed
		}
	}
}

// classifyFailure reports whether to retry a group that failed without writing anything, and returns the error for its
// callers otherwise.
func (s *Store) classifyFailure(err error, attempt int) (again bool, told error) {
	if errors.Is(err, storage.ErrUnknown) {
		return false, err
	}
	switch s.dialect.failure(err) {
	case raced:
	case lockTimedOut:
		return true, fmt.Errorf("%w: %w: %w", storage.ErrUnavailable, errLockTimeout, err)
	case elsewhere: // after a fail-over: the next connections find the new primary
		s.closeIdleConnections()
		return false, fmt.Errorf("%w: this database server is read-only: %w", storage.ErrUnavailable, err)
	case full:
		return false, fmt.Errorf("%w: %w", storage.ErrFull, err)
	case refused:
		return false, s.dialect.refusal(err)
	case lacking:
		return false, fmt.Errorf("%w: %w: %w; give the tables the character set %s", ErrBadText, errRefused, err, s.dialect.unicode)
	default:
		if !errors.Is(err, errRaced) {
			// The connection may be the only thing that was lost.
			again = attempt < lostAttempts && !errors.Is(err, context.DeadlineExceeded)
			if again {
				s.discardBrokenConnections(context.Background())
			}
			return again, fmt.Errorf("%w: %w", storage.ErrUnavailable, err)
		}
	}
	return attempt < maxAttempts, fmt.Errorf("%w: %d conflicts with other writers: %w", storage.ErrUnavailable, attempt, err)
}

// try carries the group out in one SQL transaction. Unless the error wraps
// storage.ErrUnknown, nothing was written.
func (w *writer) try(g *group) (wrote bool, err error) {
	s := w.s
	s.tries.Add(1)
	ctx, cancel := context.WithTimeout(context.Background(), s.timeout)
	defer cancel()
	if err := w.prepareMark(ctx); err != nil {
		return false, err
	}
	tx, err := s.transact(ctx)
	if err != nil {
		return false, err
	}
	defer tx.close()
	if err := g.read(ctx, tx, s); err != nil {
		return false, err
	}
	if !g.uncached && !s.cache.foreign() { // a Java coordinator may have released any lock
		g.skipUntouched()
	}
	if err := g.classify(ctx, tx, s.dialect, s.rowKeys); err != nil {
		return false, err
	}
	if !g.decide() {
		return false, nil
	}
	c := g.change()
	w.markCommit(c)
	if allowed := c.timeLimit(s.timeout); allowed > s.timeout {
		ctx, cancel = context.WithTimeout(context.Background(), allowed)
		defer cancel()
	}
	cw := s.newChangeWriter(ctx, tx)
	purged := s.purge(cw, g.clock)
	if err := w.writeIdempotencyKeys(ctx, tx, cw, g); err != nil {
		return false, err
	}
	if err := c.write(cw); err != nil {
		return false, err
	}
	if unanswered := tx.commit(ctx); unanswered == nil {
		s.doubted.Store(0)
	} else {
		s.doubted.Store(w.mark)
		tx.close() // or settle would wait for its locks
		committed, err := w.resolveCommit()
		switch {
		case err != nil:
			return false, fmt.Errorf("%w: %w; %w", storage.ErrUnknown, unanswered, err)
		case !committed:
			return false, fmt.Errorf("commit: %w", unanswered)
		}
	}
	s.cache.put(g)
	if purged {
		s.purged.Store(g.clock)
	}
	return true, nil
}

const (
	// purgeEvery is how often tombstones that have expired are deleted, in milliseconds by the clock of the Batches; purgeMany is how
	// many go with one group. If there are more, the next groups delete them.
	purgeEvery = 5000
	purgeMany  = 1000
)

// purge deletes tombstones that have expired, if it is time to, and reports whether those were all.
func (s *Store) purge(w *changeWriter, clock int64) bool {
	if since := clock - s.purged.Load(); -purgeEvery < since && since < purgeEvery { // it may have been put back
		return false
	}
	// By this node's clock and the database's: one that is fast must not take what
	// others left.
	expired := fmt.Sprintf("expires_at<=%d AND expires_at<=%s ORDER BY expires_at LIMIT %d", clock, s.dialect.clock, purgeMany)
	if s.dialect == postgresqlDialect { // whose DELETE has no limit
		expired = "transaction_id IN (SELECT transaction_id FROM qiao_tombstone WHERE " + expired + ")"
	}
	w.begin("DELETE FROM qiao_tombstone WHERE " + expired)
	return w.flush() < purgeMany
}

// count counts the Batches that were applied.
func (s *Store) count(g *group, wrote bool) {
	if !wrote {
		return
	}
	s.counts.Entries.Add(1)
	for _, err := range g.results {
		if err == nil {
			s.counts.Batches.Add(1)
		}
	}
}
