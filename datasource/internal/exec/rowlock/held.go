package rowlock

import (
	"context"
	"crypto/rand"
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

// heldRows caches the exclusive locks that recent global transactions hold, so that a repeated locking read needs no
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
}

type heldRow struct {
	xid string
	row lockkey.Row
}

// NoteHeld records that the global transaction holds rows exclusively.
func (l *Locker) NoteHeld(keys lockkey.Set) {
	h := &l.shared.held
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.rows.Young() > heldPerGeneration {
		h.rows.Age()
		h.branches.Age()
	}
	for row := range keys.Rows() {
		h.rows.Put(heldRow{l.xid(), row}, true)
	}
}

// NotHeld returns the rows in keys that the global transaction is not known to hold.
func (l *Locker) NotHeld(keys lockkey.Set) lockkey.Set {
	h := &l.shared.held
	h.mu.Lock()
	defer h.mu.Unlock()
	return keys.Filter(func(row lockkey.Row) bool { return !h.rows.Get(heldRow{l.xid(), row}) })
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
	r := rm.Registration{
		XID:             l.xid(),
		Type:            protocol.TypeAT,
		ResourceID:      l.source.ResourceID,
		LockKey:         keys.String(),
		ApplicationData: ext.LocksOnlyData,
		RequestKey:      rand.Text(),
		HoldsLocks:      !l.tx.Implicit(),
	}
	err := l.askUnderLock(ctx, r.XID, keys, func(wait time.Duration) error {
		r.Wait = wait
		_, err := l.source.Coordinator.RegisterBranch(ctx, r)
		return err
	})
	if err != nil {
		return err
	}

	l.source.Watch.Hold(r.XID, keys.String()) // for the detection of deadlocks over pooled connections
	l.NoteHeld(keys)
	l.countAcquired()
	return nil
}

func (l *Locker) countAcquired() {
	h := &l.shared.held
	h.mu.Lock()
	defer h.mu.Unlock()
	h.branches.Put(l.xid(), h.branches.Get(l.xid())+1)
}

// Acquired counts the branches that Acquire has registered for the global transaction.
func (l *Locker) Acquired() int {
	h := &l.shared.held
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.branches.Get(l.xid())
}
