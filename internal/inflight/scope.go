package inflight

import (
	"cmp"
	"context"
	"math/rand/v2"
	"strconv"
	"sync"
	"sync/atomic"

	"github.com/qiao-tx/qiao/internal/hazard"
	"github.com/qiao-tx/qiao/internal/inflight/ledger"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/protocol/xid"
)

// This file creates and finds scopes. Scopes let a commit wait for running work, and
// detect work that the application has not seen succeed, such as the first run of a
// handler whose call was repeated. The terms are:
//   - The initiator is the code that began the transaction.
//   - A task is a function started with tm.Go. An operation is a running write or unary call.
//   - A receipt lists the scopes whose branches a caller knows of. Replies carry receipts back to
//     the initiator. At the commit, a branch that the initiator's receipt lacks is an orphan.
//   - A path is a call's position in the tree of calls, such as "2.1.". Branches below a path
//     that a receipt declares as unverified are not compared with the receipt.
//   - A trail is a random path that a handler makes up if its caller does not support receipts.
//   - A hazard is a reported sign that the transaction may not be atomic, such as an orphan.

// Scope is one execution of code in a global transaction: either the initiator's function, or one run of a handler in a
// called service. It tracks the tasks and operations of that execution, and collects its receipt. The initiator's scope
// also tracks all other operations of the transaction in this process, so that the commit can wait for them.
//
// [Open] creates the initiator's scope, and [Enter] creates a handler's. Code that has joined another process's
// transaction by the XID alone has a nil *Scope, which collects nothing.
//
// A Scope is safe for concurrent use. Its locking rules are:
//   - One mutex guards both the ledger and the tracker, because some decisions need both. For example, End sees that
//     the last task has returned and seals the ledger in one step, so that no task can start in between.
//   - The mutex is released while the tracker waits, and is not held while a hazard is logged or a request is sent.
//   - No goroutine holds the mutexes of two scopes. An operation that belongs to two scopes visits them in turn.
type Scope struct {
	// The fields of this group do not change after the scope has been created, and are read without the mutex.

	// config holds the scope's id and the incoming call that it serves. The ledger points to it.
	config ledger.Config
	// runPath is a random path or trail that is unique to this run of a handler and its calls. It is empty if the
	// handler's caller compares receipts, or if the call chain is too deep.
	runPath string
	// businessKey is known only to the initiator.
	businessKey string

	// unawaited is true if the handler's caller may continue without waiting for it.
	// See MarkUnawaited.
	unawaited atomic.Bool
	// irreversible is set by MarkIrreversible, and rolledBack by MarkRolledBack.
	irreversible, rolledBack atomic.Bool
	// changes counts the calls of NoteChange.
	changes atomic.Int64
	// failedCall is set by NoteFailedCall.
	failedCall atomic.Pointer[failedCall]

	// mu guards the fields below.
	mu      sync.Mutex
	ledger  ledger.Ledger // records branches and calls, and computes the receipt
	tracker tracker       // counts the running tasks and operations
	shared  sharedWork    // the XA branches that the scope's statements share
	// failedWork is set by NoteFailedWork.
	failedWork []ext.Work
	// probedCalls holds the calls for which SetProbe was called, in that order.
	probedCalls []*Call
	// unreportedCalls holds the calls without a receipt that are reported only after a rollback. See ReportUnverified.
	unreportedCalls []*hazard.UnverifiedCall
}

// newScope returns a scope without an id that serves call.
func newScope(call ext.Call) *Scope {
	s := &Scope{config: ledger.Config{Call: call}}
	s.ledger = ledger.New(&s.config)
	s.tracker = tracker{mu: &s.mu}
	return s
}

// initiators maps an XID to its initiator's *Scope. It is process-wide because work can join by the XID alone: through
// another client, a framework's own context, or xid.NewContext.
var initiators sync.Map

// Open creates the initiator's scope for transaction xid. Until Close, other code in the process can find the scope by
// that XID.
func Open(xid string) *Scope { return OpenWith(xid, Settings{}) }

// Settings describe a transaction that this process has begun.
type Settings struct {
	// Checked makes an orphan prevent the commit.
	Checked bool
	// Repeatable is true if the transaction has repeatable reads.
	Repeatable bool
	// BusinessKey is included in the reports of hazards.
	BusinessKey string
	// Earlier is the record of the earlier attempts, if the transaction is a retry.
	Earlier Attempts
}

// OpenWith is like [Open], but applies the given settings.
func OpenWith(xid string, with Settings) *Scope {
	call := ext.Call{XID: xid, Checked: with.Checked, Repeatable: with.Repeatable, Retry: with.Earlier.LastXID != ""}
	s := newScope(call)
	s.config.ID = newID()
	s.config.EarlierWork = with.Earlier.requestsWithWork
	s.businessKey = with.BusinessKey
	initiators.Store(xid, s)
	return s
}

// Close removes the initiator's scope from the process-wide lookup by XID, and discards its unprepared work.
func (s *Scope) Close() {
	initiators.CompareAndDelete(s.config.XID, s)
	s.discardShared()
}

// Ended reports whether the scope's function or handler is known to have returned. s may be nil.
func (s *Scope) Ended() bool {
	if s == nil {
		return false
	}
	s.mu.Lock()
	sealed := s.ledger.Sealed()
	s.mu.Unlock()
	return sealed || (s.IsInitiator() && findInitiator(s.config.XID) != s)
}

// findInitiator returns the initiator's scope of transaction xid, or nil if this process has none.
func findInitiator(xid string) *Scope {
	v, _ := initiators.Load(xid)
	s, _ := v.(*Scope)
	return s
}

// ContextKey is the context key of a handler's scope. Like xid.ContextKey, it is a
// plain string, because a *gin.Context looks up only string keys among the values
// set on it.
const ContextKey = "github.com/qiao-tx/qiao/internal/inflight"

// newID returns a random scope id, which is never 0.
func newID() uint64 { return max(rand.Uint64(), 1) }

// Enter creates the scope for a handler of call, and returns it with a context that carries it. The caller must End the
// scope.
func Enter(ctx context.Context, call ext.Call) (context.Context, *Scope) {
	s := newScope(call)
	// Only a caller that supports receipts sends a path, and only then does the
	// scope need an id for the receipt.
	if call.Path != "" {
		s.config.ID = newID()
	} else {
		s.runPath = newRunPath(call.Trail)
		s.config.Trail = cmp.Or(s.runPath, call.Trail)
	}
	return s.Bind(ctx), s
}

// EnterForwarded is like [Enter], for a call whose header was addressed to an
// intermediate service and forwarded unchanged. That service does not understand
// receipts, but may pass the last receipt that it got back to its own caller. The
// work of its other calls would then be missing from the receipt. So this scope's
// receipt declares the whole received path as unverified, which covers those calls.
func EnterForwarded(ctx context.Context, call ext.Call) (context.Context, *Scope) {
	ctx, s := Enter(ctx, call)
	if call.Path != "" {
		s.config.ForwardedPath = call.Path
		s.runPath = newRunPath(call.Path)
		s.config.Path = cmp.Or(s.runPath, call.Path)
	}
	return ctx, s
}

// newRunPath appends a random segment to a path or trail. It returns "" if the result would be too long.
func newRunPath(parent string) string {
	// The segment is a 0 followed by 40 random bits. It cannot collide with a call's
	// number, because no number begins with 0.
	path := parent + "0" + strconv.FormatUint(rand.Uint64()>>24, 36) + "."
	if len(path) > ext.MaxPath {
		return ""
	}
	return path
}

// Run returns the path or trail that is unique to this run of a handler, or "" if it has none.
func (s *Scope) Run() string { return s.runPath }

// Bind returns a context that carries s. Work that uses the context in the scope's transaction belongs to s.
func (s *Scope) Bind(ctx context.Context) context.Context {
	return context.WithValue(ctx, ContextKey, s) //lint:ignore SA1029 the key is the path of this package
}

// boundScope returns the scope that Bind has put into ctx, or nil.
func boundScope(ctx context.Context) *Scope {
	s, _ := ctx.Value(ContextKey).(*Scope)
	return s
}

// ScopeOf returns the scope for the transaction of ctx. It prefers a handler's scope that ctx carries, and falls back
// to the initiator's scope if this process began the transaction. Otherwise it returns nil.
func ScopeOf(ctx context.Context) *Scope {
	x := xid.Active(ctx)
	if x == "" {
		return nil
	}
	s := boundScope(ctx)
	if s != nil && s.config.XID == x {
		return s
	}
	return findInitiator(x)
}

// HandlerXID returns the XID of the transaction that the handler of ctx serves, even if ctx has suspended that
// transaction. It returns "" outside a handler.
func HandlerXID(ctx context.Context) string {
	s := boundScope(ctx)
	if s == nil {
		return ""
	}
	return s.config.XID
}

// MarkUnawaited records that the handler's caller may continue without waiting for the handler to return.
func (s *Scope) MarkUnawaited() { s.unawaited.Store(true) }

// Unawaited reports whether ctx belongs to a handler in transaction x for which MarkUnawaited was called.
func Unawaited(ctx context.Context, x string) bool {
	s := boundScope(ctx)
	return s != nil && s.config.XID == x && s.unawaited.Load()
}

// IsInitiator reports whether s is the scope of the code that began the transaction.
func (s *Scope) IsInitiator() bool { return s != nil && s.config.IsInitiator() }

// Checked reports whether the transaction is checked, which means that an orphan prevents its commit instead of only
// being reported.
func (s *Scope) Checked() bool { return s != nil && s.config.Checked }

// Repeatable reports whether the transaction has repeatable reads.
func (s *Scope) Repeatable() bool { return s != nil && s.config.Repeatable }

// UsesReceipts reports whether s is the initiator's scope, or that of a handler whose caller reads its receipt.
func (s *Scope) UsesReceipts() bool { return s != nil && s.config.UsesReceipts() }

// OwesReceipt reports whether s is a handler's scope. A handler's branches may become orphans unless its caller accepts
// its reply.
func (s *Scope) OwesReceipt() bool { return s != nil && s.config.IsHandler() }

// Fail makes Wait and End return err, unless the scope has failed before. A nil err does not fail the scope.
func (s *Scope) Fail(err error) {
	if s == nil {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.tracker.fail(err)
}

func (s *Scope) hasFailed() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.tracker.failure() != nil
}

// Idle reports whether the scope has had no write, branch, call or task.
func (s *Scope) Idle() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return !s.tracker.hasWritten() && !s.tracker.hasTasks() && !s.ledger.HasBranches() && !s.ledger.HasCalls()
}
