package oncetable

import (
	"context"
	"fmt"
	"time"

	"github.com/qiao-tx/qiao/protocol/xid"
)

// queue lets the calls of one key in this process take turns. So they need one connection however many they are, and a
// single read serves all that have waited for it.
type queue struct {
	// entries counts the open entries. Table.mu guards it.
	entries int
	// turn is full while a call reads the key, or tries to take it. It guards the remaining fields.
	turn chan struct{}
	// latest is the latest state that other calls may use, and readAt is when its read began.
	latest keyState
	readAt time.Time
}

// minPollInterval is the least time between two reads of a key whose transaction is undecided.
const minPollInterval = 10 * time.Millisecond

func (t *Table) join(digest string) *queue {
	t.mu.Lock()
	defer t.mu.Unlock()
	q := t.queues[digest]
	if q == nil {
		q = &queue{turn: make(chan struct{}, 1)}
		t.queues[digest] = q
	}
	q.entries++
	return q
}

func (t *Table) leave(digest string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	q := t.queues[digest]
	q.entries--
	if q.entries == 0 {
		delete(t.queues, digest)
	}
}

// Attempt waits for the call's turn, and returns the key's result if its transaction has committed, or is that of ctx. If
// the key is free, it returns the results of run, which must call Take and Store. It returns no result and no error if
// the key is undecided, or if the turn has not come by the deadline. The caller should then pause, and try again.
func (e *Entry) Attempt(ctx context.Context, deadline time.Time, run func() (Result, error)) (Result, error) {
	asked := time.Now()
	timeout := time.NewTimer(deadline.Sub(asked))
	defer timeout.Stop()
	select {
	case e.queue.turn <- struct{}{}:
		e.hasTurn = true
		defer e.endTurn()
	case <-timeout.C:
		return Result{}, nil
	case <-ctx.Done():
		return Result{}, fmt.Errorf("wait for another call with the key %s: %w", e.label, ctx.Err())
	}

	s, err := e.stateSince(ctx, asked)
	switch {
	case err != nil:
		return Result{}, fmt.Errorf("read the key %s: %w", e.label, err)
	case s.free:
		return run()
	}
	if err := e.checkLost(s); err != nil {
		return Result{}, err
	}
	return e.resultOf(s)
}

func (e *Entry) endTurn() {
	if e.hasTurn {
		e.hasTurn = false
		<-e.queue.turn
	}
}

// stateSince reads the key, unless another call has read it since the time asked. The caller must have the turn.
func (e *Entry) stateSince(ctx context.Context, asked time.Time) (keyState, error) {
	q, current := e.queue, xid.Active(ctx)
	isRecent := q.readAt.After(asked) || q.latest.result.JSON == nil && time.Since(q.readAt) < minPollInterval
	if isRecent && q.latest.owner != current {
		return q.latest, nil
	}
	began := time.Now()
	s, err := e.read(ctx)
	// A transaction sees its own result before the decision, so it must not share that state.
	if err == nil && s.owner != "" && s.owner != current {
		q.latest, q.readAt = s, began
	}
	return s, err
}
