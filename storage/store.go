package storage

import (
	"context"
	"errors"
	"fmt"

	"github.com/qiao-tx/qiao/protocol"
)

// These are the errors of a Store. Treat an error that wraps none of them like ErrUnknown.
var (
	// ErrMoved means that the transaction's revision differs from the batch's, because another Batch was applied first.
	// Load the state again, and compute a new Batch.
	ErrMoved = errors.New("the transaction has moved on")
	// ErrFull means that the store is running out of space, and refuses new transactions and branches. Decisions and
	// phase two are still accepted. Retry later.
	ErrFull = errors.New("the store is nearly full")
	// ErrUnavailable means that the store currently accepts no requests. Nothing was written, so it is safe to retry.
	ErrUnavailable = errors.New("the store is unavailable")
	// ErrUnknown means that the batch may or may not have become durable.
	ErrUnknown = errors.New("the outcome of the batch is unknown: ask again")
	// ErrLeadLost means that this node lost the leadership of its cluster during the write. Only the next leader knows
	// whether the Batch is durable.
	ErrLeadLost = errors.New("the node does not lead the cluster any more")
	// ErrClosed means that the store was closed. Nothing was written.
	ErrClosed = errors.New("the store is closed")
	// ErrDamaged means that the transaction's stored record is invalid, because it was edited. Nothing was written. The
	// transaction stays unchanged, and keeps its locks, until the record is corrected. Errors that match ErrDamaged say
	// what is wrong, and where.
	ErrDamaged = errors.New("the transaction is damaged")
	// ErrUnfit means that the store can never accept this data. Nothing was written. Errors that match ErrUnfit give
	// the reason.
	ErrUnfit = errors.New("the store cannot keep it")
	// ErrLogin means that the database server rejected the user name or the password.
	ErrLogin = errors.New("the login failed")
	// ErrLasting means that the failure is permanent. Retrying does not help until an administrator changes
	// permissions, tables or settings, or restarts this program. Errors that match ErrLasting give the reason.
	ErrLasting = errors.New("this does not pass by itself")
)

// Lasting is an error with its own message that matches ErrLasting.
type Lasting string

func (l Lasting) Error() string { return string(l) }

// Is makes errors.Is(err, ErrLasting) true.
func (l Lasting) Is(target error) bool { return target == ErrLasting }

// Unfit is an error with its own message that matches ErrUnfit.
type Unfit string

func (u Unfit) Error() string { return string(u) }

// Is makes errors.Is(err, ErrUnfit) true.
func (u Unfit) Is(target error) bool { return target == ErrUnfit }

// LockHeld is the error for a lock conflict: another transaction holds the lock on a row. Nothing was written.
type LockHeld struct {
	Key    RowKey
	Holder Lock
}

func (e *LockHeld) Error() string {
	resource, table, pk := e.Key.Split()
	return fmt.Sprintf("row %s:%s of %s is locked by global transaction %s, branch %d (%s)",
		table, pk, protocol.HideCredentials(resource), e.Holder.XID, e.Holder.BranchID, e.Holder.Status)
}

// Lock describes the holder of a global row lock.
type Lock struct {
	XID      string
	BranchID int64
	// Status is the status of the transaction that holds the lock.
	Status protocol.GlobalStatus
	// Shared is true if other transactions may hold shared locks on the same row.
	Shared bool
	// Group is the lock group of a shared lock.
	Group string
}

// LockSharer is implemented by a Store that may support shared locks (Branch.Shared). A shared lock conflicts with
// exclusive locks, and with shared locks of other lock groups.
//
// The store's CheckLocks reports both kinds of lock, and prefers an exclusive lock if a row has both. Its ScanLocks
// includes every transaction that holds a shared row.
type LockSharer interface {
	// SharesLocks reports whether new branches may have shared locks.
	SharesLocks() bool
}

// SharesLocks reports whether new branches of a store may have shared locks.
func SharesLocks(s Store) bool {
	sharer, ok := s.(LockSharer)
	return ok && sharer.SharesLocks()
}

// Store is the durable storage of a coordinator's transactions and row locks. All methods are safe for concurrent use.
type Store interface {
	// Load returns a transaction's state after its last applied Batch. For an unknown transaction, it returns the zero
	// State, whose Exists is false. For a finished transaction, it returns a State whose Finished is true, until the
	// tombstone expires.
	Load(ctx context.Context, xid string) (State, error)

	// Submit starts writing b atomically and durably, and returns without waiting. b must not be modified afterwards.
	//
	// If Submit returns an error, nothing was written. Otherwise the store calls done exactly once with the result. It
	// does so from another goroutine or at a later time, never from within Submit. done must not block, because it
	// would delay other Batches' callbacks.
	//
	// The result is ErrMoved if the revision differs, and *LockHeld if an added branch needs a row that another
	// transaction has locked. A begin with an idempotency key (a [Claim]) may be
	// refused with *Claimed.
	//
	// In these cases nothing was written, with one exception. A store may lose its database's response, and send b
	// again. If other Batches were applied in between, it cannot tell whether the first attempt succeeded.
	Submit(b *Batch, done func(error)) error

	// Apply is like Submit, but waits for the result. If ctx ends first, it is unknown whether b was written.
	Apply(ctx context.Context, b *Batch) error

	// ReadsAtOnce reports whether Load and CheckLocks are served from memory, without waiting for a disk or the
	// network.
	ReadsAtOnce() bool

	// CheckLocks returns *LockHeld for the first of the rows on which a transaction other than xid holds a lock.
	CheckLocks(ctx context.Context, xid string, rows []RowKey) error

	// Due returns the XIDs of up to limit transactions whose DueAt is nonzero and not after now, earliest first.
	Due(ctx context.Context, now int64, limit int) ([]string, error)

	// Scan calls f for each unfinished transaction whose id is greater than after, in the order of ids, until f returns
	// false. Each State is consistent in itself, but the scan is not a snapshot across transactions.
	//
	// Scan skips damaged transactions, and returns ErrDamaged after it has visited all others.
	Scan(ctx context.Context, after int64, f func(State) bool) error

	// ScanLocks calls f with each held row lock until f returns false.
	ScanLocks(ctx context.Context, f func(RowKey, Lock) bool) error

	// LastID returns the latest transaction or branch id that was ever applied, as ordered by [LaterID], or 0 if there
	// is none. New ids must have a higher sequence number. The numerically highest id would not work, because it always
	// belongs to the node with the highest worker id.
	LastID(ctx context.Context) (int64, error)

	// Stats returns the store's counters.
	Stats() Stats

	// Close waits for the writes in progress, and releases the store's resources.
	Close() error
}

// Queue is a Store that applies Batches in the order of their submission, and is used by only one coordinator at a
// time. The coordinator can therefore continue with a transaction before its previous Batch is durable.
type Queue interface {
	Store

	// Enqueue is like Submit, but for a Batch that no client waits for. The store writes b together with the next
	// submitted Batch, or after a short delay.
	//
	// A Batch that is submitted after Enqueue has returned takes effect after b. If b is lost, a Batch that builds on
	// it is refused with ErrMoved.
	//
	// If Enqueue returns an error, it has done nothing. The caller must then use Submit and wait for the result, which
	// also gives a more precise error. Enqueue refuses a begin whose idempotency key is stored or enqueued.
	Enqueue(b *Batch, done func(error)) error
}

// Stats holds counts of a store's current contents, and of its writes since it was opened.
type Stats struct {
	Globals, Branches, Locks, Tombstones int64
	// Damaged counts the transactions that this node has found damaged: see ErrDamaged.
	Damaged int64
	// Batches is the number of applied Batches. Entries is the number of log entries that carried them. A durable store
	// combines many Batches into one entry with one fsync.
	Batches, Entries uint64
}
