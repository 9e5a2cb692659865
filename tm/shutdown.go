package tm

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// idleTxWait is how long Shutdown waits for a Tx from Begin. Nothing shows whether its owner is still at work, and
	// an abandoned one must not delay the program's end until it times out.
	idleTxWait = 2 * time.Second
	// abortWait bounds the rollbacks of Shutdown, which may start after its context has ended.
	abortWait = time.Second
)

// Shutdown refuses new transactions with cause, and waits for the open ones. It rolls back those that are still open
// when ctx ends, which takes at most another second, and returns an error if a Run was among them. A Tx from Begin gets
// two seconds to request its commit.
//
// client.Client.Close calls Shutdown; only a program that has made a Manager itself needs to.
func (m *Manager) Shutdown(ctx context.Context, cause error) error {
	if cause == nil {
		cause = ErrUnavailable
	}
	m.shutdown.CompareAndSwap(nil, &cause)
	idle, cancel := context.WithTimeout(ctx, idleTxWait)
	defer cancel()
	var interrupted atomic.Bool
	for open := m.open.list(); len(open) > 0; open = m.open.list() { // a Run may begin others inside it
		var waits sync.WaitGroup
		for _, t := range open {
			waits.Go(func() {
				if !t.shutdown(ctx, idle, cause) {
					interrupted.Store(true)
				}
			})
		}
		waits.Wait()
	}
	if interrupted.Load() {
		return fmt.Errorf("global transactions were still running; those without a commit request are rolled back: %w", whyEnded(ctx))
	}
	return nil
}

// shutdown awaits the transaction or rolls it back. It returns false if ctx ended while the transaction was running.
func (t *Tx) shutdown(ctx, idle context.Context, cause error) bool {
	defer t.end()
	if t.awaitEnd(idle) {
		return true
	}
	running := t.running.Load()
	if running && t.awaitEnd(ctx) {
		return true
	}
	grace, cancel := context.WithTimeout(context.WithoutCancel(ctx), abortWait)
	defer cancel()
	if !t.setRollbackOnly(cause) {
		return t.awaitEnd(grace) || t.awaitEnd(ctx)
	}
	if _, err := t.manager.coordinator.Rollback(t.manager.withCause(grace, cause), t.xid); err != nil {
		t.manager.log.Warn("the rollback of an open global transaction was not confirmed at shutdown; its time-out will end it",
			"name", t.name, "xid", t.xid, "business_key", t.key, "error", err)
	}
	return !running
}

// awaitEnd reports whether the transaction ends or times out before ctx does.
func (t *Tx) awaitEnd(ctx context.Context) bool {
	select {
	case <-t.ended:
	case <-time.After(time.Until(t.deadline().Add(abortWait))):
	case <-ctx.Done():
		return t.hasEnded()
	}
	return true
}

// refusal returns why no transaction may begin with ctx, or nil. One that Shutdown waits for may still need others.
func (m *Manager) refusal(ctx context.Context) error {
	cause := m.shutdown.Load()
	if cause == nil {
		return nil
	}
	if outer, ok := ctx.Value(txKey{}).(*Tx); ok && outer.manager == m && !outer.hasEnded() {
		return nil
	}
	return &Unavailable{Op: "begin", SafeToRetry: true, Cause: *cause}
}

// end notes that the transaction's owner has decided it, or given it up.
func (t *Tx) end() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.state = t.state.next(givenUp)
	t.untrack()
}

// expire untracks a Tx whose time-out has passed. Its state stays, since its owner may yet come to end it.
func (t *Tx) expire() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.untrack()
}

// untrack releases what the Manager keeps for an open transaction. The caller holds t.mu.
func (t *Tx) untrack() {
	if t.hasEnded() {
		return
	}
	if t.expiry != nil {
		t.expiry.Stop()
	}
	t.work.Close()
	t.manager.open.remove(t)
	close(t.ended)
}

func (t *Tx) hasEnded() bool {
	select {
	case <-t.ended:
		return true
	default:
		return false
	}
}

// txSet has the open transactions of a Manager.
type txSet struct {
	mu  sync.Mutex
	txs map[*Tx]struct{}
}

func (s *txSet) add(t *Tx) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.txs[t] = struct{}{}
}

func (s *txSet) remove(t *Tx) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.txs, t)
}

func (s *txSet) list() []*Tx {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Collect(maps.Keys(s.txs))
}
