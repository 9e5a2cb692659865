package rowlock

import (
	"context"
	"crypto/rand"
	"fmt"
	"sync"
	"time"

	"github.com/qiao-tx/qiao/datasource/internal/lockkey"
	"github.com/qiao-tx/qiao/internal/aging"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/rm"
)

// heldPerGeneration bounds the memory of heldRows. Beyond this many new entries, the oldest generation of entries is
// dropped.
const heldPerGeneration = 20_000

// maxReadBranches limits the branches that one global transaction registers for the locking reads of CommittedReads. The coordinator
// limits the total number of branches, and most of them should remain available for writes.
const maxReadBranches = 1000

// ErrTooManyQueries is the reason why a query takes no locks once MayAcquire is false.
var ErrTooManyQueries = fmt.Errorf("%d queries of its global transaction have locked rows already", maxReadBranches)

// heldRows caches the locks that recent global transactions hold, so that a repeated locking read needs no
// new branch.
//
// The cache need not be exact. A missing entry only costs an extra branch. A stale entry belongs to a transaction that
// can no longer change anything.
type heldRows struct {
	mu   sync.Mutex
	rows aging.Map[heldRow, bool]
	// branches counts the branches that Acquire has registered, by XID.
	branches aging.Map[string, int]
	// readTables holds the tables from which each global transaction has made a read
	// that the coordinator tracks; see NoteRead.
	readTables aging.Map[readTable, bool]
	// sharedTables holds the tables that each global transaction has read under shared locks.
	sharedTables aging.Map[readTable, bool]
}

type heldRow struct {
	xid    string
	row    lockkey.Row
	shared bool
}

// NoteHeld records that the global transaction holds rows, in the modes of keys.
func (l *Locker) NoteHeld(keys lockkey.Set) {
	h := &l.shared.held
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.rows.Young() > heldPerGeneration {
		h.rows.Age()
		h.branches.Age()
	}
	for row, shared := range keys.Modes() {
		h.rows.Put(heldRow{l.xid(), row, shared}, true)
	}
}

// NotHeld returns the rows in keys that the global transaction is not known to hold.
func (l *Locker) NotHeld(keys lockkey.Set) lockkey.Set {
	h := &l.shared.held
	h.mu.Lock()
	defer h.mu.Unlock()
	return keys.Without(func(row lockkey.Row, shared bool) bool {
		return h.rows.Get(heldRow{l.xid(), row, false}) || (shared && h.rows.Get(heldRow{l.xid(), row, true}))
	})
}

// Acquire takes global locks on rows until the global transaction ends. It serves
// queries that lock the rows they read. It registers a separate branch without an
// undo record, because the local transaction may never become a branch.
//
// The registration uses a fresh request key (its idempotency key). The local
// transaction's own key also names its reservations in the coordinator's lock queue,
// and a registration with that key would end them.
func (l *Locker) Acquire(ctx context.Context, keys lockkey.Set) error {
	if keys.Empty() {
		return nil
	}
	register := l.lockRequest(keys)
	return l.askUnderLock(ctx, l.xid(), keys, func(wait time.Duration) error { return register(ctx, wait) })
}

// lockRequest returns a function that tries to register the branch for Acquire, and records its locks if it succeeds.
func (l *Locker) lockRequest(keys lockkey.Set) func(ctx context.Context, wait time.Duration) error {
	r := rm.Registration{
		XID:             l.xid(),
		Type:            protocol.TypeAT,
		ResourceID:      l.source.ResourceID,
		LockKey:         keys.String(),
		Shared:          keys.SharedBytes(),
		Groups:          keys.Groups(),
		ApplicationData: ext.LocksOnlyData,
		RequestKey:      rand.Text(),
		HoldsLocks:      !l.tx.Implicit(),
	}
	return func(ctx context.Context, wait time.Duration) error {
		r.Wait = wait
		if _, err := l.source.Coordinator.RegisterBranch(ctx, r); err != nil {
			return err
		}
		l.source.Watch.Hold(r.XID, keys.String()) // for the detection of deadlocks over pooled connections
		l.NoteHeld(keys)
		l.countAcquired()
		return nil
	}
}

func (l *Locker) countAcquired() {
	h := &l.shared.held
	h.mu.Lock()
	defer h.mu.Unlock()
	h.branches.Put(l.xid(), h.branches.Get(l.xid())+1)
}

// MayAcquire reports whether Acquire has registered fewer than maxReadBranches branches for the global transaction.
func (l *Locker) MayAcquire() bool {
	h := &l.shared.held
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.branches.Get(l.xid()) < maxReadBranches
}
