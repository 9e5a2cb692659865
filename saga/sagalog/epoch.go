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

// Each process that shares the log is a node, and has a row in qiao_saga_node with its lease (alive_until) and its
// epoch. The epoch is a fencing token: every write locks the node's row and checks the epoch. So a transaction that
// changes the epoch waits for the writes in progress, and all later writes with the old epoch fail.
//
// The epoch is changed in these cases:
//   - Another node takes over the sagas of this node.
//   - A new process joins under the same node name.
//   - The process itself has made a write with an unknown outcome (see settleUnknownWrites).
//
// After a takeover, the node's writes fail with ErrFenced until it rejoins by calling Return. Each rejoining begins a new
// term, and requests from an earlier term stay refused.

// The value of an epoch also advertises the process's capabilities to other nodes.
// It is a multiple of epochStep if the process posts and reads notices, which are
// requests in the log such as "undo this saga". A live node with any other epoch is
// unsupported (see OutdatedNodes). The epoch is a multiple of adoptingStep if the
// process also adopts sagas, that is, takes over the sagas of dead nodes. Such a
// process will also claim its share of the sagas that other nodes have given up
// (released).
const (
	epochStep    = 4096
	adoptingStep = 2 * epochStep
)

// newEpoch returns a random epoch. Randomness makes it differ from the epoch of any other process, even if Purge has
// deleted the node's row. The epoch is less than the current Unix time in milliseconds, which a takeover stores in the
// same column.
func newEpoch(adopting bool) int64 {
	const maxMultiple = 1 << 26
	epoch := (1 + rand.Int64N(maxMultiple)) * adoptingStep
	if !adopting {
		epoch += epochStep
	}
	return epoch
}

// takenOver is the value of alive_until for a node whose sagas another node has taken over. It remains until a process
// joins under the node's name.
const takenOver = 0

// epochs tracks the epoch of this process's node, including the epochs that may have been stored by a commit with an
// unknown outcome.
type epochs struct {
	// changeLock serializes the transactions that change the epoch.
	changeLock contextMutex
	// returning is true if a call of Return has begun and is not known to have committed. It is guarded by changeLock.
	returning bool

	mu sync.Mutex
	// current is the epoch that writes use.
	current int64
	// proposed lists the most recent epochs that this process has tried to store, oldest first. The node's row may
	// contain one of them even if the response to its commit was lost.
	proposed []int64
	// term counts the calls of Return that found the node taken over. A request that was submitted in an earlier term
	// is refused.
	term int64
	// adopting is true once Adopt has been called.
	adopting bool
}

// maxProposed limits the number of earlier proposals that epochs.proposed keeps.
const maxProposed = 1024

// currentAndTerm returns the current epoch and term.
func (e *epochs) currentAndTerm() (epoch, term int64) {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.current, e.term
}

// propose generates a new epoch, and records it as a candidate that confirm will recognize.
func (e *epochs) propose() int64 {
	e.mu.Lock()
	defer e.mu.Unlock()
	epoch := newEpoch(e.adopting)
	excess := max(len(e.proposed)-maxProposed, 0)
	e.proposed = append(e.proposed[excess:], epoch)
	return epoch
}

// confirm reports whether an epoch that was read from the node's row belongs to this process. If the epoch was proposed
// later than the current epoch, it becomes the current epoch.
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

func (s *SQL) fencedError() error { return fmt.Errorf("node %s: %w", s.cfg.Node, ErrFenced) }

// join registers this process under the node's name and takes its lease. This fences off any older process with the
// same name.
func (s *SQL) join(ctx context.Context) error {
	return s.beginEpoch(ctx, func(int64, int64) error { return nil })
}

// Return implements Returning. It lets this process work again after another node
// has taken over its sagas, for example because the process was cut off from the
// database for longer than its lease. It stores a new epoch and begins a new term.
// It returns ErrFenced if another process is using the node's name.
func (s *SQL) Return(ctx context.Context) error {
	if err := s.epochs.changeLock.acquire(ctx); err != nil {
		return err
	}
	defer s.epochs.changeLock.release()
	err := s.beginEpoch(ctx, func(epoch, aliveUntil int64) error {
		if aliveUntil != takenOver {
			// The row is in use. That is acceptable only if an earlier Return of this process wrote it, and its outcome
			// was unknown.
			isOwnRow := s.epochs.returning && s.epochs.confirm(epoch)
			if !isOwnRow {
				return ErrFenced
			}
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

// noteOutcome increments s.unknownWrites if a write has failed with an unknown outcome. settleUnknownWrites uses that
// count.
func (s *SQL) noteOutcome(err error) {
	if errors.Is(err, ErrUnanswered) {
		s.unknownWrites.Add(1)
	}
}

// settleUnknownWrites makes sure that no earlier write with an unknown outcome can still commit, so that a following
// read sees the final result. It does so by renewing the node's epoch. Waiting for the locks of these writes would not
// be enough: a single-statement write can be delayed in the network, and commit much later.
func (s *SQL) settleUnknownWrites(ctx context.Context) error {
	unknownAtEntry := s.unknownWrites.Load()
	if unknownAtEntry <= s.settledWrites.Load() {
		return nil
	}
	if err := s.epochs.changeLock.acquire(ctx); err != nil {
		return err
	}
	defer s.epochs.changeLock.release()
	// Another caller may have settled the writes while this one waited for the lock.
	if unknownAtEntry <= s.settledWrites.Load() {
		return nil
	}
	unknownBeforeRenewal := s.unknownWrites.Load()
	err := s.renewEpoch(ctx)
	if err != nil && !errors.Is(err, ErrFenced) {
		// If another process has changed the epoch (ErrFenced), that has settled the writes too.
		// Report any other error without wrapping it. If it matched ErrUnanswered, the caller would conclude that its
		// own write has an unknown outcome.
		return errors.Join(fmt.Errorf("saga log: settle a write with an unknown outcome: %v", err), context.Cause(ctx))
	}
	s.settledWrites.Store(unknownBeforeRenewal)
	return nil
}

// announceAdopting advertises to other nodes that this node adopts sagas, by storing an epoch that is a multiple of
// adoptingStep. It does nothing if the current epoch already advertises this.
func (s *SQL) announceAdopting(ctx context.Context) error {
	s.epochs.mu.Lock()
	s.epochs.adopting = true
	announced := s.epochs.current%adoptingStep == 0
	s.epochs.mu.Unlock()
	if announced {
		return nil
	}
	if err := s.epochs.changeLock.acquire(ctx); err != nil {
		return err
	}
	defer s.epochs.changeLock.release()
	return s.renewEpoch(ctx)
}

// renewEpoch stores a new epoch for this process. It returns ErrFenced if the stored epoch belongs to another process.
// The caller must hold epochs.changeLock.
func (s *SQL) renewEpoch(ctx context.Context) error {
	return s.beginEpoch(ctx, func(epoch, _ int64) error {
		if !s.epochs.confirm(epoch) {
			return s.fencedError()
		}
		return nil
	})
}

// beginEpoch stores a new epoch and renews the lease. It first locks the node's row and passes its values to allow; if
// allow returns an error, nothing changes. A missing row is treated as the row of a node that was taken over.
func (s *SQL) beginEpoch(ctx context.Context, allow func(epoch, aliveUntil int64) error) error {
	var next int64
	err := s.inTx(ctx, func(ctx context.Context, c *sql.Conn) error {
		// Insert before selecting, because MySQL takes a gap lock when SELECT FOR UPDATE finds no row. Replicas that
		// start at the same time would then deadlock when they insert into that gap.
		_, err := c.ExecContext(ctx, s.rewriteSQL("INSERT INTO qiao_saga_node (node, epoch, alive_until) VALUES (?, 1, ?)"+s.ignoreDuplicate()),
			s.cfg.Node, takenOver)
		if err != nil {
			return err
		}
		var epoch, until int64
		query := s.rewriteSQL("SELECT epoch, alive_until FROM qiao_saga_node WHERE node = ?" + s.dialect.ForUpdate())
		err = c.QueryRowContext(ctx, query, s.cfg.Node).Scan(&epoch, &until)
		if err != nil {
			return err
		}
		if err := allow(epoch, until); err != nil {
			return err
		}
		next = s.epochs.propose()
		_, err = c.ExecContext(ctx, s.rewriteSQL("UPDATE qiao_saga_node SET epoch = ?, alive_until = ? WHERE node = ?"), next, s.aliveUntil(), s.cfg.Node)
		return err
	})
	if err != nil {
		return err
	}
	s.epochs.confirm(next)
	return nil
}

// aliveUntil returns the expiry time, in Unix milliseconds, of a lease that is renewed at this moment.
func (s *SQL) aliveUntil() int64 { return time.Now().Add(s.cfg.Lease).UnixMilli() }

const epochQuery = "SELECT epoch FROM qiao_saga_node WHERE node = ?"

// checkEpoch returns ErrFenced if another process has taken over this node's name or its sagas.
func (s *SQL) checkEpoch(ctx context.Context) error {
	isOwnEpoch := false
	err := s.forEachRow(ctx, epochQuery, []any{s.cfg.Node}, func(r *record) error {
		isOwnEpoch = s.epochs.confirm(r.number("epoch"))
		return nil
	})
	if err != nil {
		return err
	}
	if !isOwnEpoch {
		return s.fencedError()
	}
	return nil
}

// lockNode performs the check of checkEpoch inside a transaction. It takes a shared lock on the node's row, so the
// epoch cannot change until the transaction ends.
func (s *SQL) lockNode(ctx context.Context, c *sql.Conn) error {
	var epoch int64
	err := c.QueryRowContext(ctx, s.rewriteSQL(epochQuery+s.dialect.ForShare()), s.cfg.Node).Scan(&epoch)
	if errors.Is(err, sql.ErrNoRows) {
		return s.fencedError()
	}
	if err != nil {
		return err
	}
	if !s.epochs.confirm(epoch) {
		return s.fencedError()
	}
	return nil
}

// heartbeat renews the node's lease. If heartbeats keep failing, the lease expires, and another node may take over the
// sagas.
func (c *connection) heartbeat(ctx context.Context) {
	s := c.store
	for range 2 { // Try twice, because the connection may have been closed, or the epoch may have been renewed.
		epoch, _ := s.epochs.currentAndTerm()
		var renewed int64
		renew := func(ctx context.Context) error {
			result, err := c.exec(ctx, statement{"UPDATE qiao_saga_node SET alive_until = ? WHERE node = ? AND epoch = ?",
				[]any{s.aliveUntil(), s.cfg.Node, epoch}})
			if err != nil {
				return err
			}
			renewed, err = result.RowsAffected()
			if err != nil {
				return err
			}
			if renewed > 0 {
				return nil
			}
			// The node's row does not have this epoch. If this process has proposed the stored epoch, confirm makes it
			// the current epoch for the next attempt.
			err = c.scanRow(ctx, statement{epochQuery, []any{s.cfg.Node}}, &epoch)
			s.epochs.confirm(epoch)
			if errors.Is(err, sql.ErrNoRows) {
				return nil
			}
			return err
		}
		err := c.withConnection(ctx, func() error { return c.inTransaction(ctx, renew) })
		if err == nil && renewed > 0 {
			return
		}
	}
}
