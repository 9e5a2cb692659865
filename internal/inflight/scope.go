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

// Scope is one execution of code in a global transaction: the initiator's, or one run of a handler. It tracks the
// running work of that execution, and collects its receipt. The initiator's also tracks all other operations of the
// transaction in this process. Code that has joined by the XID alone has the nil scope, whose methods collect nothing.
type Scope struct {
	// call is the one that the scope serves. The initiator's has no path.
	call ext.Call
	// id is 0 if the initiator takes no receipts.
	id uint64
	// run is the path or trail that only this run of a handler has, with its calls. It is empty if the handler's caller
	// compares receipts, and in a chain that is too deep.
	run string
	// forwarded is the path that the handler has received, if its caller may send the same one to others.
	forwarded string
	// safeguards are those of the initiator's client, or those of a handler's process.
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

	// The receipt (call.go, provisional.go).

	// marked: a request key has the scope's mark, so a branch may exist even if none is counted.
	marked   bool
	branches uint64
	unmarked uint64
	calls    []*Call
	// excused has the paths that the provisional receipt has left unverified. It is nil if there is no such receipt.
	excused []string
	// later is the step that Provisional adds to the paths of further calls.
	later string
	// unreported has the calls without a receipt that are reported only after a rollback (unverified.go).
	unreported []*hazard.UnverifiedCall

	// Work without marks (period.go).

	// handedOn: a service may have got the transaction in a way that is not counted as a call.
	handedOn bool
	// checkpoints counts those that were sent, and period is the last that is known to be stored.
	checkpoints, period int
	// checkpointDue: the next call should not share a period with one that has ended.
	checkpointDue bool

	// Tasks (task.go).

	// tasks counts those that are running, and started has all.
	tasks   int
	started []*task
	// deciding is the sum of that of the tasks. While it is not 0, the cancellation of the stopped tasks is put off.
	deciding int
	stopped  []*task

	// Operations (op.go), and the initiator's wait for them (seal.go).

	// ops has those that are running, and says of each whether Seal reports how it ends.
	ops map[*Op]bool
	// writes counts all that the scope has owned.
	writes       uint64
	gate         gate
	ignoresCalls bool
	failures     Failures
	// quietAt is when the goroutines of the awaited operations count as finished.
	quietAt time.Time
}

// initiators maps an XID to its initiator's *Scope. It is process-wide because work can join by the XID alone: through
// another client, a framework's own context, or xid.NewContext.
var initiators sync.Map

// Open returns the initiator's scope of transaction xid, which is found by that XID until Close.
func Open(xid string) *Scope { return OpenWith(xid, Settings{}) }

// Settings describe a transaction that this process has begun.
type Settings struct {
	Checked bool
	// IgnoreCalls makes End and Seal look only at writes.
	IgnoreCalls bool
	Safeguards  preset.Safeguard
	BusinessKey string
	Earlier     Attempts
}

// OpenWith is Open with settings.
func OpenWith(xid string, with Settings) *Scope {
	s := &Scope{
		call: ext.Call{XID: xid, Checked: with.Checked, Retry: with.Earlier.LastXID != ""}, id: newID(),
		safeguards: with.Safeguards, businessKey: with.BusinessKey, earlier: with.Earlier, ignoresCalls: with.IgnoreCalls,
	}
	initiators.Store(xid, s)
	return s
}

// Close stops finding the initiator's scope by its XID.
func (s *Scope) Close() { initiators.CompareAndDelete(s.call.XID, s) }

func find(xid string) *Scope {
	v, _ := initiators.Load(xid)
	s, _ := v.(*Scope)
	return s
}

// ContextKey is the key of a handler's scope. It is a string for the same reason as xid.ContextKey.
const ContextKey = "github.com/qiao-tx/qiao/internal/inflight"

func newID() uint64 { return max(rand.Uint64(), 1) }

// Enter returns the context and the scope for a handler of call. The caller must End the scope.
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

// EnterForwarded is Enter for a call whose header was meant for its caller. That service knows no receipts, but may
// pass the last one on, so each receipt leaves the whole path unverified.
func EnterForwarded(ctx context.Context, call ext.Call) (context.Context, *Scope) {
	ctx, s := Enter(ctx, call)
	if call.Path != "" {
		s.forwarded = call.Path
		s.run = newRun(call.Path)
		s.call.Path = cmp.Or(s.run, call.Path)
	}
	return ctx, s
}

// newRun adds a random step to a path or a trail. It returns "" if there is no room.
func newRun(below string) string {
	run := below + "0" + strconv.FormatUint(rand.Uint64()>>24, 36) + "." // no call's number begins with 0
	if len(run) > ext.MaxPath {
		return ""
	}
	return run
}

// Run returns the path or trail that only this run of a handler has, or "" if it has none.
func (s *Scope) Run() string { return s.run }

// Bind returns a context whose work in the scope's transaction belongs to the scope.
func (s *Scope) Bind(ctx context.Context) context.Context {
	return context.WithValue(ctx, ContextKey, s) //lint:ignore SA1029 the key is the path of this package
}

// ScopeOf returns the handler's scope in the transaction of ctx, or else the initiator's if that is this process.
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

// HandlerXID returns the transaction that the handler of ctx serves, even if ctx has suspended it, or "".
func HandlerXID(ctx context.Context) string {
	if s, _ := ctx.Value(ContextKey).(*Scope); s != nil {
		return s.call.XID
	}
	return ""
}

// MarkUnawaited records that the handler's caller may go on before the handler returns.
func (s *Scope) MarkUnawaited() { s.unawaited.Store(true) }

// Unawaited reports whether ctx is that of a handler in transaction x whose caller may go on before it returns.
func Unawaited(ctx context.Context, x string) bool {
	s, _ := ctx.Value(ContextKey).(*Scope)
	return s != nil && s.call.XID == x && s.unawaited.Load()
}

// IsInitiator reports whether the scope is that of the code that has begun the transaction.
func (s *Scope) IsInitiator() bool { return s != nil && s.id != 0 && s.call.Path == "" }

// Checked reports whether the transaction refuses hazards.
func (s *Scope) Checked() bool { return s != nil && s.call.Checked }

// Has reports whether a safeguard applies to the scope.
func (s *Scope) Has(safeguard preset.Safeguard) bool { return s != nil && s.safeguards.Has(safeguard) }

// OwesReceipt reports whether the scope is a handler's, whose branches can be orphans unless its reply is accepted.
func (s *Scope) OwesReceipt() bool { return s != nil && (s.call.Path != "" || s.call.Trail != "") }

// Mark returns the end of the request key for a new branch.
func (s *Scope) Mark() string {
	if s == nil {
		return ""
	}
	if s.id == 0 {
		return ext.TrailMark(s.call.Trail)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.ended && s.call.Path != "" { // the reply has left, so the branch must become an orphan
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

// Unmarked notes that a branch was stored without its mark, by a Java coordinator that shares Qiao's store during a
// move. The receipt must not count that branch.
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

// awaitChange releases s.mu until wake is called, ctx ends or timeout fires. timeout may be nil.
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

// wake makes everybody in awaitChange look at the scope again. The caller holds s.mu.
func (s *Scope) wake() {
	if s.changed != nil {
		close(s.changed)
		s.changed = nil
	}
}
