package tm

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/qiao-tx/qiao/internal/txlabel"
)

const (
	// idleTxWait is how long Shutdown waits for a Tx from Begin. There is no way to know whether its owner is still
	// using it, and an abandoned Tx must not delay the program's exit until it times out.
	idleTxWait = 2 * time.Second
	// abortWait is the timeout of the rollbacks that Shutdown sends, which may start after its context has ended.
	abortWait = time.Second
)

// Shutdown makes new transactions fail with cause, and waits for the open transactions to end. When ctx ends, it rolls
// back those that are still open, which takes at most one more second. It returns an error if that interrupted a Run. A
// Tx from Begin gets only two seconds to request its commit.
//
// client.Client.Close calls Shutdown. A program only needs to call it for a Manager that it created itself.
func (m *Manager) Shutdown(ctx context.Context, cause error) error {
	if cause == nil {
		cause = ErrUnavailable
	}
	m.shutdownCause.CompareAndSwap(nil, &cause)
	idleCtx, cancel := context.WithTimeout(ctx, idleTxWait)
	defer cancel()
	var interrupted atomic.Bool
	// Repeat until no transaction is open, because an open Run may begin inner transactions.
	for open := m.open.list(); len(open) > 0; open = m.open.list() {
		var waits sync.WaitGroup
		for _, t := range open {
			waits.Go(func() {
				if !t.shutdown(ctx, idleCtx, cause) {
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

// shutdown waits for the transaction to end, and rolls it back if it does not. The wait lasts until ctx ends if a Run
// or Commit is in progress, and otherwise until idleCtx ends. It returns false if ctx ended while the transaction was
// running.
func (t *Tx) shutdown(ctx, idleCtx context.Context, cause error) bool {
	defer t.end()
	if t.awaitEnd(idleCtx) {
		return true
	}
	running := t.running.Load()
	if running && t.awaitEnd(ctx) {
		return true
	}

	grace, cancel := context.WithTimeout(context.WithoutCancel(ctx), abortWait)
	defer cancel()
	if !t.setRollbackOnly(cause) {
		// It is too late to prevent the commit request, so only wait for the transaction to end.
		return t.awaitEnd(grace) || t.awaitEnd(ctx)
	}
	check := new(txlabel.Check)
	status, err := t.manager.coordinator.Rollback(check.With(t.manager.withCause(grace, cause)), t.xid)
	if err == nil && rollbackOutcome(t.xid, status, false /* commitSent */) == nil {
		_ = t.verifyRollback(grace, "rollback", status, check, false /* commitInDoubt */) // It logs its error.
	}
	if err != nil {
		t.manager.log.Warn("the rollback of an open global transaction was not confirmed at shutdown; its time-out will end it",
			"name", t.name, "xid", t.xid, "business_key", t.businessKey, "error", err)
	}
	return !running
}

// awaitEnd waits until the transaction ends, or until abortWait after its timeout,
// and then returns true. It returns false if ctx ends first.
func (t *Tx) awaitEnd(ctx context.Context) bool {
	select {
	case <-t.ended:
	case <-time.After(time.Until(t.deadline().Add(abortWait))):
	case <-ctx.Done():
		return t.hasEnded()
	}
	return true
}

// shutdownError returns the error for a begin after Shutdown was called, or nil if the begin may proceed. A begin inside a
// transaction that Shutdown is waiting for is allowed, because the outer transaction may need it to finish.
func (m *Manager) shutdownError(ctx context.Context) error {
	cause := m.shutdownCause.Load()
	if cause == nil {
		return nil
	}
	if outer, ok := ctx.Value(txKey{}).(*Tx); ok && outer.manager == m && !outer.hasEnded() {
		return nil
	}
	return &Unavailable{Op: "begin", SafeToRetry: true, Cause: *cause}
}

// end records that the transaction's owner has decided it or given it up, and stops tracking it.
func (t *Tx) end() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.state = t.state.next(givenUp)
	t.untrack()
}

// expire stops tracking a Tx whose timeout has passed. It leaves the state unchanged, because the owner may still call
// Commit or Rollback.
func (t *Tx) expire() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.untrack()
}

// untrack removes the transaction from the Manager's open set, releases its timer and scope, and closes t.ended. It is
// idempotent. The caller must hold t.mu.
func (t *Tx) untrack() {
	if t.hasEnded() {
		return
	}
	if t.expiry != nil {
		t.expiry.Stop()
	}
	t.scope.Close()
	t.manager.open.remove(t)
	close(t.ended)
}

// hasEnded reports whether untrack has run. It does not imply that the coordinator has decided the transaction.
func (t *Tx) hasEnded() bool {
	select {
	case <-t.ended:
		return true
	default:
		return false
	}
}

// txSet holds the open transactions of a Manager, so that Shutdown can wait for them.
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
