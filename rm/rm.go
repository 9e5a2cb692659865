// Package rm defines the interfaces between the coordinator and resource managers. A resource manager does a service's
// part of a global transaction, called a branch. It later commits or rolls back that branch at the coordinator's
// request (phase two).
//
// Packages datasource and rm/tcc provide the usual resources, so most programs need only this package's errors, such as
// [ErrLockConflict].
//
// To add a new kind of resource, implement [Resource]. Register the resource once, and each branch before you do its
// work, with the [Coordinator] that client.Client.RM returns:
//
//	err := c.RM().RegisterResource(ctx, resource) // when the process starts
//	…
//	branchID, err := c.RM().RegisterBranch(ctx, rm.Registration{
//		XID: xid.FromContext(ctx), Type: resource.BranchType(), ResourceID: resource.ID(),
//	})
//
// Phase-two requests may be repeated, and may reach another process than the one that did the branch's work. So Commit
// and Rollback must be idempotent, and must not depend on that process's memory.
package rm

import (
	"context"
	"errors"
	"time"

	"github.com/qiao-tx/qiao/protocol"
)

// Errors of a resource manager. Match them with errors.Is.
var (
	// ErrLockConflict means that a row is locked by another global transaction; the error is a *LockConflict. The
	// local transaction must be rolled back; the work may be tried again.
	ErrLockConflict = protocol.ErrLockConflict
	// ErrDeadlock means that global transactions wait for each other's rows, and this one was chosen as the victim.
	// Roll the global transaction back, and run it again. Such an error matches ErrLockConflict, too.
	ErrDeadlock = protocol.ErrDeadlock
	// ErrNotActive means that the global transaction is unknown, decided, or timed out: it takes no new branch. Do
	// not retry within it.
	ErrNotActive = errors.New("the global transaction is not active")
	// ErrUnavailable means that no coordinator answered, or its store failed. An *Unavailable reports whether the
	// request may have been carried out.
	ErrUnavailable = protocol.ErrUnavailable
	// ErrRefused means that the coordinator refused the request for another reason.
	ErrRefused = errors.New("the coordinator refused")
	// ErrNoTableLocks means that the coordinator is Java's, or an older one, and cannot tell whether any row of a
	// table is locked.
	ErrNoTableLocks = errors.New("the coordinator supports only row locks, not table locks")
)

// Unavailable is the error of a request that no coordinator answered, or that none could carry out because its store
// failed or was full. It matches [ErrUnavailable]. tm.Unavailable and rm.Unavailable are the same type, with these
// fields:
//
//   - Op names the request, such as "begin", "commit" or "register branch".
//   - SafeToRetry is true if the request was certainly not carried out. If it is false, only the reply may have been
//     lost.
//   - Cause is the underlying error.
type Unavailable = protocol.Unavailable

// Branch is a branch as phase two names it.
type Branch struct {
	XID             string
	ID              int64
	Type            protocol.BranchType
	ResourceID      string
	ApplicationData string
}

// Resource takes part in global transactions: a database under AT or XA, a TCC
// action. Its methods are called concurrently.
type Resource interface {
	// ID names the resource to the coordinator: equal for all processes that
	// can finish each other's branches.
	ID() string
	BranchType() protocol.BranchType
	// Commit carries out phase two of a committed transaction, and may be called again for a branch that is finished.
	// It returns BranchPhaseTwoCommitted, ...CommitFailedRetryable, ...CommitFailedUnretryable, or
	// ...CommitFailedXAERNOTARetryable for a branch that is not there and may still appear. An error counts as
	// retryable unless the status says otherwise, and its text goes to the coordinator as evidence. A saga, which its
	// application drives, may answer with any status: a request to go forward may end in compensation.
	Commit(ctx context.Context, b Branch) (protocol.BranchStatus, error)
	// Rollback does the same for a transaction that rolls back, with
	// BranchPhaseTwoRollbacked, ...RollbackFailedRetryable,
	// ...RollbackFailedUnretryable or ...RollbackFailedXAERNOTARetryable.
	Rollback(ctx context.Context, b Branch) (protocol.BranchStatus, error)
}

// Closable is implemented by resources that may end before the process does.
// Once Closed is true another resource may take over the type and id, such as
// the same database opened again.
type Closable interface {
	Closed() bool
}

// DatabaseTeller is a Resource that knows which database it is, whatever its ID says.
type DatabaseTeller interface {
	// DatabaseID is a short text without commas that only resources on the same tables have. It is empty if that is
	// not known.
	DatabaseID() string
}

// ApplicationAware is a Resource that needs to know which application it belongs to.
type ApplicationAware interface {
	// SetApplicationID is called by RegisterResource, before the resource can get a phase-two request.
	SetApplicationID(id string)
}

// UndoCleaner is a Resource that keeps undo logs.
type UndoCleaner interface {
	// DeleteUndo removes undo logs that are older than age.
	DeleteUndo(ctx context.Context, age time.Duration) error
}

// Registration asks for a branch.
type Registration struct {
	XID        string
	Type       protocol.BranchType
	ResourceID string
	// LockKey lists the rows to lock: "table:pk,pk;table2:pk".
	LockKey         string
	ApplicationData string
	// HoldsLocks: the caller keeps locks of the database until it is answered, so
	// that waiting for a holder that rolls back cannot help (LockConflict.FailFast).
	HoldsLocks bool
	// Wait is how long the coordinator may keep the request if another transaction holds the
	// locks. It may answer sooner: then ask again at intervals.
	Wait time.Duration
	// RequestKey is an optional idempotency key. It lets a coordinator that understands it recognise the same
	// registration sent twice: it answers with the existing branch. So the client retries by itself when it cannot
	// tell whether the branch was registered. Give each branch a key of its own.
	RequestKey string
	// Shared is the length of the prefix of LockKey whose rows need only a shared lock, which conflicts with exclusive
	// locks and with lock queries. The branch's undo must commute with the changes of the other holders. A coordinator
	// that cannot share locks takes exclusive ones: see LockSharer.
	Shared int
	// Groups names further rows that are shared only within a group. A coordinator without groups locks them exclusively.
	Groups protocol.LockGroups
	// NoReads, if not nil, is set to true if the coordinator remembers no read of the transaction from the branch's tables.
	// AT then saves the request that compares the branch's writes with those reads.
	NoReads *bool
}

// Report is the result of a branch's phase one.
type Report struct {
	Branch
	Status protocol.BranchStatus
}

// LockAwaiter is implemented by Coordinators whose lock queries can block.
type LockAwaiter interface {
	// AwaitLocks is CheckLocks for a caller that waits for the rows to be free. A coordinator that queues the query
	// answers the callers in the order in which they asked. Others answer at once.
	AwaitLocks(ctx context.Context, xid string, t protocol.BranchType, resourceID, lockKey string, wait time.Duration) error
}

// HoldingAwaiter is a LockAwaiter that can be told that the caller holds locks of the database meanwhile. Then it does not
// wait for a transaction that rolls back, which may need those very rows: the answer is a *LockConflict with FailFast.
type HoldingAwaiter interface {
	LockAwaiter
	AwaitLocksHolding(ctx context.Context, xid string, t protocol.BranchType, resourceID, lockKey string, wait time.Duration) error
}

// Coordinator is a resource manager's interface to the transaction coordinator. client implements it over the wire.
//
// A wrapper, as for metrics, hides the optional interfaces of this package, and with them the queue for rows. To keep
// them, give it a method Unwrap() Coordinator. Calls of those that the wrapper lacks then bypass it, so one that
// changes resource ids or lock keys must implement them itself.
type Coordinator interface {
	// RegisterResource makes the resource known on every coordinator, now and
	// after each reconnection. It returns when one connected coordinator
	// knows it, or with an error that wraps ErrUnavailable when ctx ends first.
	RegisterResource(ctx context.Context, r Resource) error
	// RegisterBranch returns the new branch's id; *LockConflict,
	// ErrNotActive, ErrUnavailable, ErrRefused. After an *Unavailable that is not
	// SafeToRetry there may be a branch; with the same RequestKey, and nothing else
	// changed, it may be asked for again.
	RegisterBranch(ctx context.Context, r Registration) (int64, error)
	// ReportBranch reports how phase one ended. Idempotent.
	ReportBranch(ctx context.Context, r Report) error
	// CheckLocks returns a *LockConflict when one of the rows is locked by a
	// transaction other than xid.
	CheckLocks(ctx context.Context, xid string, t protocol.BranchType, resourceID, lockKey string) error
}

// TableChecker is implemented by a Coordinator that can ask for the locks of whole tables.
type TableChecker interface {
	// CheckTables returns a *LockConflict when a transaction other than xid holds a row of
	// one of the tables; ErrNoTableLocks.
	CheckTables(ctx context.Context, xid, resourceID string, tables []string) error
}
