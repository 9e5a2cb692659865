package inflight

import (
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/qiao-tx/qiao/protocol/ext"
)

// ErrSealed means that a write came too late. Callers wrap it in rm.ErrNotActive.
var ErrSealed = errors.New("its commit was already requested; wait for goroutines before the transaction's function returns")

// groups maps an XID to its *Group. It is process-wide because work can join by the XID alone: through another client,
// a framework's own context, or xid.NewContext.
var groups sync.Map

// Group is the set of running operations of one global transaction.
type Group struct {
	xid   string
	scope Scope

	mu       sync.Mutex
	ops      map[*Op]struct{}
	sealed   bool
	noCalls  bool
	waiting  bool          // Seal has begun
	changed  chan struct{} // closed to wake Seal
	failures Failures
	// quietAt is when the goroutines of the awaited operations count as finished.
	quietAt time.Time
}

// Failures holds the first error of the awaited writes, and that of the awaited calls.
type Failures struct{ Write, Call error }

// Op is one running operation. A nil *Op is valid: nobody in this process waits for it.
type Op struct {
	// group is nil if another process began the transaction, and scope for a call.
	group   *Group
	scope   *Scope
	what    string
	write   bool
	awaited bool
	// ctxErr is the argument of AbortsWith.
	ctxErr atomic.Pointer[func() error]
}

// Open starts tracking transaction xid, until Close.
func Open(xid string) *Group { return OpenChecked(xid, false) }

// OpenChecked is Open for a transaction that may be checked.
func OpenChecked(xid string, checked bool) *Group {
	g := &Group{xid: xid, scope: Scope{call: ext.Call{XID: xid, Checked: checked}, id: newID()}}
	groups.Store(xid, g)
	return g
}

// Scope returns the initiator's scope.
func (g *Group) Scope() *Scope { return &g.scope }

// Close stops finding the group by its XID.
func (g *Group) Close() { groups.CompareAndDelete(g.xid, g) }

// IgnoreCalls makes the group track only writes from now on.
func (g *Group) IgnoreCalls() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.noCalls = true
}

func find(xid string) *Group {
	v, _ := groups.Load(xid)
	g, _ := v.(*Group)
	return g
}

// StartWrite reports that a change begins in transaction xid; what describes it in errors, as in "a local transaction on
// orders". Call it before the branch is registered, and Done when the change has become a part of the transaction or has
// failed. The only error is ErrSealed.
func StartWrite(xid, what string) (*Op, error) { return find(xid).start(what, true) }

// StartCall reports that a unary call to another service begins in transaction xid. It is never refused, since it may
// only read.
func StartCall(xid, what string) *Op {
	op, _ := find(xid).start(what, false)
	return op
}

func (g *Group) start(what string, write bool) (*Op, error) {
	if g == nil {
		return nil, nil
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.noCalls && !write {
		return nil, nil
	}
	if g.sealed {
		return nil, ErrSealed
	}
	if g.ops == nil {
		g.ops = make(map[*Op]struct{})
	}
	op := &Op{group: g, what: what, write: write, awaited: g.waiting}
	g.ops[op] = struct{}{}
	return op, nil
}

// AbortsWith declares that the operation is rolled back in the background when a context ends, as database/sql does with
// a transaction. It counts as having failed at that moment, however long the rollback takes.
// ctxErr is the Err method of that context; nil withdraws the declaration.
func (op *Op) AbortsWith(ctxErr func() error) {
	if op != nil {
		op.ctxErr.Store(&ctxErr)
	}
}

func (op *Op) aborted() bool {
	ctxErr := op.ctxErr.Load()
	return ctxErr != nil && *ctxErr != nil && (*ctxErr)() != nil
}

// Done ends the operation; err is non-nil if it failed, was rolled back or is in doubt. Only the first call counts.
func (op *Op) Done(err error) {
	if op == nil {
		return
	}
	if s := op.scope; s != nil {
		s.mu.Lock()
		delete(s.writes, op)
		s.mu.Unlock()
	}
	if op.group != nil {
		op.group.done(op, err)
	}
}

func (g *Group) done(op *Op, err error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if _, running := g.ops[op]; !running {
		return
	}
	delete(g.ops, op)
	first := &g.failures.Call
	if op.write {
		first = &g.failures.Write
	}
	if err != nil && op.awaited && *first == nil {
		*first = fmt.Errorf("%s was still running at the commit, and failed: %w", op.what, err)
	}
	if err == nil && op.awaited && (op.write || g.quietAt.IsZero()) { // calls may be polls that last as long as the transaction
		g.quietAt = time.Now().Add(QuietPeriod)
	}
	if g.changed != nil {
		close(g.changed)
		g.changed = nil
	}
}
