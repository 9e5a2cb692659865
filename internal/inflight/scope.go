package inflight

import (
	"cmp"
	"context"
	"math/rand/v2"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/qiao-tx/qiao/internal/hazard"
	"github.com/qiao-tx/qiao/internal/preset"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/protocol/xid"
)

// Scope is one execution of code in a global transaction: either the initiator's function, or one run of a handler in a
// called service. It tracks the tasks and operations of that execution, and collects its receipt. The initiator's scope
// also tracks all other operations of the transaction in this process, so that the commit can wait for them.
//
// [Open] creates the initiator's scope, and [Enter] creates a handler's. Code that has joined another process's
// transaction by the XID alone has a nil *Scope, which collects nothing.
type Scope struct {
	// call is the incoming call that the scope serves. For the initiator, its path is empty.
	call ext.Call
	// id is the random id by which marks and receipts name the scope. It is 0 in a handler whose caller does not
	// support receipts.
	id uint64
	// run is a random path or trail that is unique to this run of a handler and its calls. It is empty if the handler's
	// caller compares receipts, or if the call chain is too deep.
	run string
	// forwarded is the path that the handler received, if its caller may send the same path to other services. See
	// EnterForwarded.
	forwarded string
	// safeguards holds the optional checks that apply. The initiator uses its client's, and a handler uses its
	// process's.
	safeguards preset.Safeguard
	// businessKey and earlier are known only to the initiator.
	businessKey string
	earlier     Attempts
	// unawaited is set by MarkUnawaited.
	unawaited atomic.Bool

	mu sync.Mutex
	// changed, if not nil, is closed by wake.
	changed chan struct{}
	// err is the first failure.
	err error
	// ended is set by End: the function or handler has returned.
	ended bool

	// State of the receipt (call.go, provisional.go).

	// marked is set once a request key carries the scope's mark. A branch may then exist even if branches is 0.
	marked bool
	// branches counts the confirmed registrations.
	branches uint64
	// unmarked counts the branches that were stored without their mark; see Unmarked.
	unmarked uint64
	calls    []*Call
	// excused holds the paths that the provisional receipt declared as unverified. It is nil if there is no provisional
	// receipt.
	excused []string
	// later is the path segment that Provisional adds for subsequent calls.
	later string
	// unreported holds the calls without a receipt that are reported only after a rollback (unverified.go).
	unreported []*hazard.UnverifiedCall

	// State for branches without marks (period.go).

	// handedOn is set if a service may have received the transaction other than through a tracked call.
	handedOn bool
	// checkpoints counts the checkpoints that were sent. period is the number of the last checkpoint that is known to
	// be stored.
	checkpoints, period int
	// checkpointDue is set if the next call should begin a new period.
	checkpointDue bool

	// Tasks (task.go).

	// tasks counts the running tasks.
	tasks int
	// started holds all tasks, including the finished ones.
	started []*task
	// deciding is the sum of task.deciding over all tasks. While it is not 0, cancelling the tasks in stopped is
	// postponed.
	deciding int
	stopped  []*task

	// Operations (op.go), and the initiator's wait for them (seal.go).

	// ops holds the running operations. The value is true for an awaited operation, whose failure Seal reports.
	ops map[*Op]bool
	// writes counts all writes that the scope has started.
	writes       uint64
	gate         gate
	ignoresCalls bool
	failures     Failures
	// quietAt is the end of the quiet period; see QuietPeriod.
	quietAt time.Time
}

// initiators maps an XID to its initiator's *Scope. It is process-wide because work can join by the XID alone: through
// another client, a framework's own context, or xid.NewContext.
var initiators sync.Map

// Open creates the initiator's scope for transaction xid. Until Close, other code in the process can find the scope by
// that XID.
func Open(xid string) *Scope { return OpenWith(xid, Settings{}) }

// Settings describe a transaction that this process has begun.
type Settings struct {
	Checked bool
	// IgnoreCalls makes End and Seal consider only writes, not calls.
	IgnoreCalls bool
	Safeguards  preset.Safeguard
	BusinessKey string
	Earlier     Attempts
}

// OpenWith is like [Open], but applies the given settings.
func OpenWith(xid string, with Settings) *Scope {
	s := &Scope{
		call: ext.Call{XID: xid, Checked: with.Checked, Retry: with.Earlier.LastXID != ""}, id: newID(),
		safeguards: with.Safeguards, businessKey: with.BusinessKey, earlier: with.Earlier, ignoresCalls: with.IgnoreCalls,
	}
	initiators.Store(xid, s)
	return s
}

// Close removes the initiator's scope from the process-wide lookup by XID.
func (s *Scope) Close() { initiators.CompareAndDelete(s.call.XID, s) }

func find(xid string) *Scope {
	v, _ := initiators.Load(xid)
	s, _ := v.(*Scope)
	return s
}

// ContextKey is the key of a handler's scope. It is a string for the same reason as xid.ContextKey.
const ContextKey = "github.com/qiao-tx/qiao/internal/inflight"

func newID() uint64 { return max(rand.Uint64(), 1) }

// Enter creates the scope for a handler of call, and returns it with a context that carries it. The caller must End the
// scope.
func Enter(ctx context.Context, call ext.Call) (context.Context, *Scope) {
	s := &Scope{call: call, safeguards: preset.OfProcess()}
	if call.Path != "" {
		s.id = newID()
	} else {
		s.run = newRun(call.Trail)
		s.call.Trail = cmp.Or(s.run, call.Trail)
	}
	return s.Bind(ctx), s
}

// EnterForwarded is like [Enter], for a call whose header was addressed to an intermediate service and forwarded
// unchanged. That service does not understand receipts, but may pass the last one back to its own caller. So this
// scope's receipt declares the whole received path as unverified, which covers the intermediate service's other calls.
func EnterForwarded(ctx context.Context, call ext.Call) (context.Context, *Scope) {
	ctx, s := Enter(ctx, call)
	if call.Path != "" {
		s.forwarded = call.Path
		s.run = newRun(call.Path)
		s.call.Path = cmp.Or(s.run, call.Path)
	}
	return ctx, s
}

// newRun appends a random segment to a path or trail. It returns "" if the result would be too long.
func newRun(below string) string {
	run := below + "0" + strconv.FormatUint(rand.Uint64()>>24, 36) + "." // no call's number begins with 0
	if len(run) > ext.MaxPath {
		return ""
	}
	return run
}

// Run returns the path or trail that is unique to this run of a handler, or "" if it has none.
func (s *Scope) Run() string { return s.run }

// Bind returns a context that carries s. Work that uses the context in the scope's transaction belongs to s.
func (s *Scope) Bind(ctx context.Context) context.Context {
	return context.WithValue(ctx, ContextKey, s) //lint:ignore SA1029 the key is the path of this package
}

// ScopeOf returns the scope for the transaction of ctx. It prefers a handler's scope that ctx carries, and falls back
// to the initiator's scope if this process began the transaction. Otherwise it returns nil.
func ScopeOf(ctx context.Context) *Scope {
	x := xid.FromContext(ctx)
	if x == "" {
		return nil
	}
	if s, _ := ctx.Value(ContextKey).(*Scope); s != nil && s.call.XID == x {
		return s
	}
	return find(x)
}

// HandlerXID returns the XID of the transaction that the handler of ctx serves, even if ctx has suspended that
// transaction. It returns "" outside a handler.
func HandlerXID(ctx context.Context) string {
	if s, _ := ctx.Value(ContextKey).(*Scope); s != nil {
		return s.call.XID
	}
	return ""
}

// MarkUnawaited records that the handler's caller may continue without waiting for the handler to return.
func (s *Scope) MarkUnawaited() { s.unawaited.Store(true) }

// Unawaited reports whether ctx belongs to a handler in transaction x for which MarkUnawaited was called.
func Unawaited(ctx context.Context, x string) bool {
	s, _ := ctx.Value(ContextKey).(*Scope)
	return s != nil && s.call.XID == x && s.unawaited.Load()
}

// IsInitiator reports whether s is the scope of the code that began the transaction.
func (s *Scope) IsInitiator() bool { return s != nil && s.id != 0 && s.call.Path == "" }

// Checked reports whether the transaction is checked, which means that hazards such as orphans prevent its commit
// instead of only being reported.
func (s *Scope) Checked() bool { return s != nil && s.call.Checked }

// Has reports whether a safeguard applies to the scope.
func (s *Scope) Has(safeguard preset.Safeguard) bool { return s != nil && s.safeguards.Has(safeguard) }

// OwesReceipt reports whether s is a handler's scope. A handler's branches may become orphans unless its caller accepts
// its reply.
func (s *Scope) OwesReceipt() bool { return s != nil && (s.call.Path != "" || s.call.Trail != "") }

// Mark returns the suffix for the request key of a new branch. It names the scope and its path, so that the coordinator
// can compare the branch with the receipt.
func (s *Scope) Mark() string {
	if s == nil {
		return ""
	}
	if s.id == 0 {
		return ext.TrailMark(s.call.Trail)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.ended && s.call.Path != "" {
		// the reply has been sent, so use an id that no receipt lists; the branch becomes an orphan
		return ext.Mark{Scope: newID(), Path: s.call.Path}.String()
	}
	s.marked = true
	return ext.Mark{Scope: s.id, Path: s.call.Path}.String()
}

// Registered counts a branch that the coordinator has confirmed, and whose request key has the scope's mark.
func (s *Scope) Registered() {
	if s != nil {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.branches++
	}
}

// HasBranches reports whether Registered was called.
func (s *Scope) HasBranches() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.branches > 0
}

// Unmarked records that a branch was stored without its mark. That happens during a migration, when a Java coordinator
// shares Qiao's store. The receipt must not count that branch.
func (s *Scope) Unmarked() {
	if s != nil {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.unmarked++
	}
}

// Fail makes Wait and End return err, unless the scope has failed before.
func (s *Scope) Fail(err error) {
	if s != nil {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.fail(err)
	}
}

func (s *Scope) fail(err error) {
	s.err = cmp.Or(s.err, err)
	s.wake()
}

func (s *Scope) failed() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.err != nil
}

// Idle reports whether the scope has had no write, branch, call or task.
func (s *Scope) Idle() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.writes == 0 && s.branches == 0 && s.calls == nil && s.started == nil
}

// awaitChange blocks until wake is called, ctx ends or timeout fires. timeout may be nil. The caller holds s.mu, which
// is released during the wait.
func (s *Scope) awaitChange(ctx context.Context, timeout <-chan time.Time) {
	if s.changed == nil {
		s.changed = make(chan struct{})
	}
	changed := s.changed
	s.mu.Unlock()
	defer s.mu.Lock()
	select {
	case <-changed:
	case <-ctx.Done():
	case <-timeout:
	}
}

// wake wakes all goroutines that are blocked in awaitChange. The caller holds s.mu.
func (s *Scope) wake() {
	if s.changed != nil {
		close(s.changed)
		s.changed = nil
	}
}
