package sagalog

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"
)

// The epoch in a node's row is a fencing token: every write checks it, under a lock of the row. Whoever changes it
// therefore waits for the writes in progress, and makes all later ones with the old epoch fail. Another node does that in
// a takeover, a new process of the same name when it joins, and the process itself after a write with an unknown outcome.

// An epoch also tells other nodes what its process does. It is a multiple of epochStep if the process posts and reads notices;
// releases up to 0.4.0 count their epochs up by one. It is a multiple of adoptingStep if the process also searches for
// sagas to adopt, and so will take its share of the released ones.
const (
	epochStep    = 4096
	adoptingStep = 2 * epochStep
)

// newEpoch is random, so that it differs from the epoch of any other process, even if Purge has deleted the node's row.
// It is less than the present time in milliseconds, which a takeover stores there.
func newEpoch(adopting bool) int64 {
	epoch := (1 + rand.Int64N(1<<26)) * adoptingStep
	if !adopting {
		epoch += epochStep
	}
	return epoch
}

// takenOver is the alive_until of a node that another one has taken over from, until a process joins under its name.
const takenOver = 0

// epochs is what a process knows about the epoch of its node.
type epochs struct {
	// changing serializes the transactions that change the epoch.
	changing lock
	// returning means that a call of Return has begun, and is not known to have committed. changing guards it.
	returning bool

	mu      sync.Mutex
	current int64
	// proposed are the last epochs that this process has tried to store. One may be in the row although its commit was
	// not answered.
	proposed []int64
	// term counts the calls of Return that have found the node taken over. A request of an earlier term is refused.
	term int64
	// adopting means that Adopt has been called.
	adopting bool
}

const maxProposed = 1024

func (e *epochs) present() (epoch, term int64) {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.current, e.term
}

func (e *epochs) propose() int64 {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.proposed = append(e.proposed[max(len(e.proposed)-maxProposed, 0):], newEpoch(e.adopting))
	return e.proposed[len(e.proposed)-1]
}

// confirm reports whether an epoch that was read from the node's row is this process's. If it is the newest that was
// seen there, later writes use it.
func (e *epochs) confirm(stored int64) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	n := slices.Index(e.proposed, stored)
	if n > slices.Index(e.proposed, e.current) {
		e.current = stored
	}
	return n >= 0 || stored == e.current
}

func (e *epochs) isAdopting() bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.adopting
}

func (e *epochs) nextTerm() {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.term++
}

func (s *SQL) fenced() error { return fmt.Errorf("node %s: %w", s.cfg.Node, ErrFenced) }

// join takes the node's name, which fences off an older process.
func (s *SQL) join(ctx context.Context) error {
	return s.beginEpoch(ctx, func(int64, int64) error { return nil })
}

// Return implements Returning.
func (s *SQL) Return(ctx context.Context) error {
	if err := s.epochs.changing.acquire(ctx); err != nil {
		return err
	}
	defer s.epochs.changing.release()
	err := s.beginEpoch(ctx, func(epoch, aliveUntil int64) error {
		if aliveUntil != takenOver && !(s.epochs.returning && s.epochs.confirm(epoch)) {
			return ErrFenced
		}
		s.epochs.returning = true
		s.epochs.nextTerm()
		return nil
	})
	if err != nil {
		return fmt.Errorf("saga log: node %s: %w", s.cfg.Node, err)
	}
	s.epochs.returning = false
	return nil
}

// noteOutcome counts a write whose outcome is unknown, for awaitPendingCommit.
func (s *SQL) noteOutcome(err error) {
	if errors.Is(err, ErrUnanswered) {
		s.doubts.Add(1)
	}
}

// awaitPendingCommit settles the writes with an unknown outcome, so that a read which follows sees their final result.
// Waiting for their locks would not do: a single statement can be delayed in the network, and commit much later.
func (s *SQL) awaitPendingCommit(ctx context.Context) error {
	needed := s.doubts.Load()
	if needed <= s.settled.Load() {
		return nil
	}
	if err := s.epochs.changing.acquire(ctx); err != nil {
		return err
	}
	defer s.epochs.changing.release()
	if needed <= s.settled.Load() {
		return nil
	}
	doubts := s.doubts.Load()
	err := s.renewEpoch(ctx)
	if err != nil && !errors.Is(err, ErrFenced) { // if another process has changed the epoch, that has settled them too
		// Not wrapped: the caller must not take this for the unknown outcome of a write of its own.
		return errors.Join(fmt.Errorf("saga log: settle a write with an unknown outcome: %v", err), context.Cause(ctx))
	}
	s.settled.Store(doubts)
	return nil
}

// announceAdopting makes the node's epoch say that it adopts sagas, unless it says so already.
func (s *SQL) announceAdopting(ctx context.Context) error {
	s.epochs.mu.Lock()
	s.epochs.adopting = true
	announced := s.epochs.current%adoptingStep == 0
	s.epochs.mu.Unlock()
	if announced {
		return nil
	}
	if err := s.epochs.changing.acquire(ctx); err != nil {
		return err
	}
	defer s.epochs.changing.release()
	return s.renewEpoch(ctx)
}

// renewEpoch replaces an epoch of this process with another. The caller holds epochs.changing.
func (s *SQL) renewEpoch(ctx context.Context) error {
	return s.beginEpoch(ctx, func(epoch, _ int64) error {
		if !s.epochs.confirm(epoch) {
			return s.fenced()
		}
		return nil
	})
}

// beginEpoch stores a new epoch and renews the lease, unless allow refuses that for the values in the node's row. A row
// that is missing counts as taken over.
func (s *SQL) beginEpoch(ctx context.Context, allow func(epoch, aliveUntil int64) error) error {
	var next int64
	err := s.inTx(ctx, func(ctx context.Context, c *sql.Conn) error {
		// The INSERT comes first because MySQL locks the gap for a row that it does not find. Replicas that start
		// together would then deadlock when they insert into that gap.
		_, err := c.ExecContext(ctx, s.q("INSERT INTO qiao_saga_node (node, epoch, alive_until) VALUES (?, 1, ?)"+s.ignoreDuplicate()),
			s.cfg.Node, takenOver)
		if err != nil {
			return err
		}
		var epoch, until int64
		err = c.QueryRowContext(ctx, s.q("SELECT epoch, alive_until FROM qiao_saga_node WHERE node = ?"+s.forUpdate()), s.cfg.Node).Scan(&epoch, &until)
		if err != nil {
			return err
		}
		if err := allow(epoch, until); err != nil {
			return err
		}
		next = s.epochs.propose()
		_, err = c.ExecContext(ctx, s.q("UPDATE qiao_saga_node SET epoch = ?, alive_until = ? WHERE node = ?"), next, s.aliveUntil(), s.cfg.Node)
		return err
	})
	if err != nil {
		return err
	}
	s.epochs.confirm(next)
	return nil
}

func (s *SQL) aliveUntil() int64 { return time.Now().Add(s.cfg.Lease).UnixMilli() }

const epochQuery = "SELECT epoch FROM qiao_saga_node WHERE node = ?"

// checkEpoch returns ErrFenced if another process has taken this one's name or its sagas.
func (s *SQL) checkEpoch(ctx context.Context) error {
	own := false
	err := s.each(ctx, epochQuery, []any{s.cfg.Node}, func(r *record) error {
		own = s.epochs.confirm(r.number("epoch"))
		return nil
	})
	if err == nil && !own {
		return s.fenced()
	}
	return err
}

// lockNode is checkEpoch within a transaction. It keeps the epoch from changing until the transaction ends.
func (s *SQL) lockNode(ctx context.Context, c *sql.Conn) error {
	var epoch int64
	err := c.QueryRowContext(ctx, s.q(epochQuery+s.forShare()), s.cfg.Node).Scan(&epoch)
	if errors.Is(err, sql.ErrNoRows) || err == nil && !s.epochs.confirm(epoch) {
		return s.fenced()
	}
	return err
}

// heartbeat renews the lease. If heartbeats keep failing the lease runs out, and another node may take over.
func (c *connection) heartbeat(ctx context.Context) {
	s := c.store
	for range 2 { // the connection may have been closed, or the epoch renewed
		epoch, _ := s.epochs.present()
		var renewed int64
		renew := func(ctx context.Context) error {
			result, err := c.exec(ctx, statement{"UPDATE qiao_saga_node SET alive_until = ? WHERE node = ? AND epoch = ?",
				[]any{s.aliveUntil(), s.cfg.Node, epoch}})
			if err != nil {
				return err
			}
			renewed, err = result.RowsAffected()
			if err != nil || renewed > 0 {
				return err
			}
			err = c.scan(ctx, statement{epochQuery, []any{s.cfg.Node}}, &epoch)
			s.epochs.confirm(epoch)
			if errors.Is(err, sql.ErrNoRows) {
				return nil
			}
			return err
		}
		err := c.use(ctx, func() error { return c.inTransaction(ctx, renew) })
		if err == nil && renewed > 0 {
			return
		}
	}
}
