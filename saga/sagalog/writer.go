package sagalog

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/qiao-tx/qiao/internal/sqlerr"
	"github.com/qiao-tx/qiao/saga/machine"
)

// maxGroup bounds how many Batches share a transaction.
const maxGroup = 512

// request is what one caller writes. Without changes or a heartbeat it only waits for the writes before it.
type request struct {
	changes   []change
	heartbeat bool
	// epoch is the node's epoch when the request was submitted.
	epoch int64
}

// entry is a request in the writer's queue.
type entry struct {
	request
	// taken is set by whoever comes first: the writer, or a caller who withdraws the entry.
	taken atomic.Bool
	done  chan error
}

// Write implements Store.
func (s *SQL) Write(ctx context.Context, b *machine.Batch) error {
	changes, err := s.changesOf(b)
	if err != nil {
		return fmt.Errorf("saga log: %w", err)
	}
	err = s.submit(ctx, request{changes: changes})
	if errors.Is(err, ErrTaken) {
		s.disown(ctx, b)
	}
	return err
}

// disown keeps Interrupted from returning an instance that a Java engine has taken over, which leaves it under this
// node's name. A row with an older time was not taken over: the database has lost what was written last.
func (s *SQL) disown(ctx context.Context, b *machine.Batch) {
	i, known := b.Instance(), b.Instance().Updated
	if b.Restart != nil {
		known = b.Before
	}
	if log, err := s.Load(ctx, i.ID); err == nil && log.Instance.Updated.After(known) {
		_ = s.submit(ctx, request{changes: []change{{kind: disown, args: []any{i.ID, s.cfg.Node}}}})
	}
}

// Check implements Checker.
func (s *SQL) Check(b *machine.Batch) error {
	if _, err := s.changesOf(b); err != nil {
		return fmt.Errorf("saga log: %w", err)
	}
	return nil
}

// submit writes a request, and waits until it is durable or ctx ends.
func (s *SQL) submit(ctx context.Context, r request) error {
	r.epoch = s.epoch.Load()
	err := s.writeGrouped(ctx, r)
	for sqlerr.LockTimeout(err) {
		if len(r.changes) == 0 { // it needs only this node's row, and must not queue behind those that need others
			err = s.writeGrouped(ctx, r)
		} else {
			err = s.writeAlone(ctx, r)
		}
	}
	return err
}

// writeGrace is how long a write is awaited after its context has ended. It spares the caller an unknown outcome
// unless the database stalls.
const writeGrace = 100 * time.Millisecond

// writeGrouped hands a request to the writer.
func (s *SQL) writeGrouped(ctx context.Context, r request) error {
	if ctx.Err() != nil { // looked at after the epoch: what ended before Return writes nothing in the new one
		return notWritten(ctx)
	}
	e := &entry{request: r, done: make(chan error, 1)}
	select {
	case s.entries <- e:
	case <-s.closed:
		return ErrClosed
	case <-ctx.Done():
		return notWritten(ctx)
	}
	select {
	case err := <-e.done:
		return err
	case <-s.closed:
		return ErrClosed
	case <-ctx.Done():
	}
	select {
	case err := <-e.done:
		return err
	case <-time.After(writeGrace):
	}
	if !e.taken.Swap(true) || len(r.changes) == 0 {
		return notWritten(ctx)
	}
	s.doubts.Add(1)
	return fmt.Errorf("saga log: %w: %w", ErrUnanswered, context.Cause(ctx))
}

func notWritten(ctx context.Context) error {
	return fmt.Errorf("saga log: %w: %w", ErrNotWritten, context.Cause(ctx))
}

// writeAlone writes a request beside the writer, so that its wait for a lock delays no other saga.
func (s *SQL) writeAlone(ctx context.Context, r request) error {
	select {
	case s.retrying <- struct{}{}:
		defer func() { <-s.retrying }()
	case <-s.closed:
		return ErrClosed
	case <-ctx.Done():
		return notWritten(ctx)
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() {
		select {
		case <-s.closed:
			cancel()
		case <-ctx.Done():
		}
	}()
	w := s.newConnection()
	defer w.drop()
	err := w.transact(ctx, func(ctx context.Context) error {
		if err := w.apply(ctx, []request{r}); err != nil {
			return err
		}
		return w.fence(ctx, []request{r}) // last, because the writer needs the same row
	})
	if err != nil && ctx.Err() != nil && !errors.Is(err, ErrUnanswered) {
		return notWritten(ctx)
	}
	return err
}

// awaitPendingCommit waits until the writes with an unknown outcome have ended, so that a read sees their result. An
// empty transaction does that, as each one locks this node's row before it commits.
func (s *SQL) awaitPendingCommit(ctx context.Context) error {
	doubts := s.doubts.Load()
	if doubts <= s.settled.Load() {
		return nil
	}
	if err := s.submit(ctx, request{}); err != nil && !errors.Is(err, ErrFenced) {
		return err
	}
	s.settled.Store(doubts) // at worst it replaces a higher count, and the next read waits again
	return nil
}

// writeLoop is the group commit: all waiting entries share the next transaction.
func (s *SQL) writeLoop(ctx context.Context) {
	w := s.newConnection()
	defer w.drop()
	for {
		select {
		case first := <-s.entries:
			s.writeGroup(ctx, w, s.takeGroup(first))
		case <-ctx.Done():
			return
		}
	}
}

// takeGroup takes the waiting entries, except those that were withdrawn.
func (s *SQL) takeGroup(e *entry) (group []*entry) {
	for {
		if !e.taken.Swap(true) {
			group = append(group, e)
		}
		if len(group) == maxGroup || len(s.entries) == 0 {
			return group
		}
		e = <-s.entries
	}
}

// writeGroup writes the entries in one transaction. If that has certainly failed it writes them one by one, so that a
// bad entry does not fail the others. After a lock time-out their callers do that.
func (s *SQL) writeGroup(ctx context.Context, w *connection, group []*entry) {
	if len(group) == 0 {
		return
	}
	requests := make([]request, len(group))
	for i, e := range group {
		requests[i] = e.request
	}
	err := w.write(ctx, requests)
	if err == nil || len(group) == 1 || errors.Is(err, ErrUnanswered) || sqlerr.LockTimeout(err) || ctx.Err() != nil {
		for _, e := range group {
			e.done <- err
		}
		return
	}
	for i, e := range group {
		e.done <- w.write(ctx, requests[i:i+1])
	}
}
