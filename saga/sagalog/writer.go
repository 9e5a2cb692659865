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

// This file writes a Batch, and handles the failures. If one request's condition does not hold, its whole group is
// refused. The code here then finds that request, fails it, and sends the other requests again.

// entry is a write request on its way through the dispatcher. Write converts a Batch to a request, submit queues it as
// an entry, and connection.attemptGroup writes it together with other entries and delivers the result.
type entry struct {
	request
	// term is the value of epochs.term when the request was submitted. If the node has rejoined since then, the request
	// is refused.
	term int64
	// state is one of queued, sending and abandoned.
	state atomic.Int32
	// groupLimit is the size of the largest group that the entry may join, or 0 for no limit. retryOrSplit lowers it to
	// split a failed group.
	groupLimit int
	// failures counts the attempts that failed for a reason unrelated to the entry, such as a deadlock.
	failures int
	// done receives the final result. It has room for one value.
	done chan error
}

// The states of an entry.
const (
	queued int32 = iota
	sending
	// abandoned means that the caller has stopped waiting, so the entry must not be sent again.
	abandoned
)

// Write implements Store.
func (s *SQL) Write(ctx context.Context, b *machine.Batch) error {
	r, err := s.requestOf(b)
	if err != nil {
		return fmt.Errorf("saga log: %w", err)
	}
	// These three kinds of batch come from a running saga, and not from a call of
	// the application.
	r.fromRun = b.Guard != nil || b.Note != nil || b.Finish != nil
	err = s.submit(ctx, r)
	if errors.Is(err, ErrExists) && b.Insert != nil && b.Insert.BusinessKey != "" {
		return s.confirmDuplicate(ctx, b.Insert, err)
	}
	// If this node has adopted the saga from another node, the restart completes the
	// adoption.
	if err == nil && b.Restart != nil {
		s.adopted.remove(b.Restart.ID)
	}
	// If a Java engine has taken over the saga, this node must stop being listed as
	// its owner.
	if errors.Is(err, ErrTaken) {
		s.disown(ctx, b)
	}
	return err
}

// Check implements Checker.
func (s *SQL) Check(b *machine.Batch) error {
	if _, err := s.requestOf(b); err != nil {
		return fmt.Errorf("saga log: %w", err)
	}
	return nil
}

// submit writes a request, and waits until it is durable or ctx ends. It first writes the request as part of a group.
// After a lock timeout, it retries the request alone.
func (s *SQL) submit(ctx context.Context, r request) error {
	_, term := s.epochs.currentAndTerm()
	err := s.writeGrouped(ctx, r, term)
	for sqlerr.LockTimeout(err) && !errors.Is(err, ErrUnanswered) {
		err = s.writeAlone(ctx, r, term)
	}
	return err
}

// writeGrace is how long a caller keeps waiting for a write after its context has ended. Unless the database stalls,
// the caller then gets a definite result instead of an unknown outcome.
const writeGrace = 100 * time.Millisecond

// writeGrouped queues a request for the dispatcher, and waits for the result.
func (s *SQL) writeGrouped(ctx context.Context, r request, term int64) error {
	if ctx.Err() != nil {
		// This check comes after the caller has read the term. So a context that ended before Return cannot write in
		// the new term.
		return notWrittenError(ctx)
	}
	e := &entry{request: r, term: term, done: make(chan error, 1)}
	select {
	case s.entries <- e:
	case <-s.closed:
		return ErrClosed
	case <-ctx.Done():
		return notWrittenError(ctx)
	}

	select {
	case err := <-e.done:
		return err
	case <-s.closed:
		if s.abandon(e) {
			return fmt.Errorf("%w: %w", ErrClosed, ErrUnanswered)
		}
		return ErrClosed
	case <-ctx.Done():
	}

	// The context has ended, but the write may be about to finish.
	select {
	case err := <-e.done:
		return err
	case <-time.After(writeGrace):
	}
	if s.abandon(e) {
		return fmt.Errorf("saga log: %w: %w", ErrUnanswered, context.Cause(ctx))
	}
	return notWrittenError(ctx)
}

// abandon prevents any further sending of an entry. It reports whether the entry is being sent at this moment, in which
// case it may still take effect.
func (s *SQL) abandon(e *entry) bool {
	sent := e.state.Swap(abandoned) == sending
	if sent {
		s.unknownWrites.Add(1)
	}
	return sent
}

func notWrittenError(ctx context.Context) error {
	return fmt.Errorf("saga log: %w: %w", ErrNotWritten, context.Cause(ctx))
}

// writeAlone writes a request on a separate connection, so that its wait for a lock does not delay other sagas.
func (s *SQL) writeAlone(ctx context.Context, r request, term int64) error {
	select {
	case s.lockRetrySemaphore <- struct{}{}:
		defer func() { <-s.lockRetrySemaphore }()
	case <-s.closed:
		return ErrClosed
	case <-ctx.Done():
		return notWrittenError(ctx)
	}
	ctx, cancel := s.whileOpen(ctx)
	defer cancel()
	c := s.newConnection()
	defer c.drop()
	e := &entry{request: r, term: term, done: make(chan error, 1)}
	for {
		epoch, currentTerm := s.epochs.currentAndTerm()
		if currentTerm != term {
			return s.fencedError()
		}
		if again := c.attemptGroup(ctx, []*entry{e}, epoch, lockNodeLast); len(again) == 0 {
			break
		}
	}
	err := <-e.done
	if err != nil && ctx.Err() != nil && !errors.Is(err, ErrUnanswered) {
		return notWrittenError(ctx)
	}
	return err
}

// maxFailures is the maximum number of retries of an entry after failures that are unrelated to it, such as deadlocks.
const maxFailures = 5

// attemptGroup tries once to write a group. It delivers the result to each entry whose outcome is final, and returns the
// entries that must be sent again.
func (c *connection) attemptGroup(ctx context.Context, group []*entry, epoch int64, mode writeMode) (again []*entry) {
	requests := make([]request, len(group))
	for n, e := range group {
		requests[n] = e.request
		if e.failures > 0 && mode == packed { // An ordinary transaction (stepwise) returns a more precise error than a single statement (packed).
			mode = stepwise
		}
	}
	err := c.write(ctx, requests, epoch, mode)
	if err == nil || ctx.Err() != nil {
		return completeGroup(group, err)
	}
	// Do not retry these errors here. After a lock timeout, submit retries each
	// request alone.
	if sqlerr.LockTimeout(err) || sqlerr.IsAny(err, ErrUnanswered, errNoConnection, errNotBegun) {
		return completeGroup(group, err)
	}
	if !isRefusal(err) {
		return retryOrSplit(group, err)
	}

	// The group was refused. Find the requests whose conditions do not hold, and fail only these requests.
	refusals, storedEpoch, diagnosisErr := c.diagnose(ctx, requests)
	if diagnosisErr != nil {
		return retryOrSplit(group, err)
	}
	if !c.store.epochs.confirm(storedEpoch) {
		return completeGroup(group, c.store.fencedError())
	}
	if len(group) == 1 && errors.Is(refusals[0], ErrExists) && sqlerr.Duplicate(err) {
		// Add the database's error only for a single request. In a larger group it may refer to another request.
		refusals[0] = fmt.Errorf("%w: %w", refusals[0], err)
	}
	for n, refusal := range refusals {
		if refusal != nil {
			group[n].done <- refusal
		} else {
			again = append(again, group[n])
		}
	}
	// The refusal is explained if some request has failed its condition, or if this
	// process has renewed its epoch meanwhile.
	explained := len(again) < len(group) || storedEpoch != epoch
	if explained {
		return again
	}
	return retryOrSplit(group, err)
}

// retryOrSplit handles a failed group when no violated condition explains the failure, and returns the entries to send
// again. A transient failure, such as a deadlock, is simply retried. Otherwise one of the entries may be at fault, for
// example because the database rejects one of its values. Halving the group repeatedly isolates that entry in a few
// rounds.
func retryOrSplit(group []*entry, err error) (again []*entry) {
	transient := isDeadlockVictim(err) || errors.Is(err, errCondition) // A condition also fails while its row is locked.
	for _, e := range group {
		switch {
		case transient && e.failures < maxFailures:
			e.failures++
			again = append(again, e)
		case len(group) > 1:
			e.groupLimit = (len(group) + 1) / 2
			again = append(again, e)
		default:
			return completeGroup(group, err)
		}
	}
	return again
}

// completeGroup converts err to one of the errors of a Store, and delivers it to all entries of the group. It always returns
// nil, so that callers can return it as the list of entries to send again.
func completeGroup(group []*entry, err error) []*entry {
	switch {
	case err == nil, errors.Is(err, ErrFenced):
	case errors.Is(err, ErrUnanswered):
		err = fmt.Errorf("saga log: %w", err)
	case sqlerr.Duplicate(err):
		err = fmt.Errorf("saga log: %w: %w", ErrExists, err)
	case sqlerr.BadValue(err):
		err = fmt.Errorf("saga log: %w: %w", ErrValue, err)
	default:
		err = fmt.Errorf("saga log: %w", err)
	}
	for _, e := range group {
		e.done <- err
	}
	return nil
}
