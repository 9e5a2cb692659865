package xa

import (
	"context"
	"crypto/rand"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/rm"
)

// branch is the in-memory state of an XA branch whose phase one runs, or ran, in this process. It exists from just
// before the registration until phase one fails or phase two finishes the branch.
type branch struct {
	name branchName
	// origin identifies the process, the branch's number and the database session.
	// It is stored at the coordinator as the branch's application data, and comes
	// back with each phase-two request.
	origin origin
	tx     *localTx
	// share is set if the statements of a function or handler share the branch.
	share atomic.Pointer[share]
	// published is the record of the statements that only a global rollback undoes. It is nil until the branch is
	// prepared, or a part has committed in it.
	published atomic.Pointer[record]
	// doomed is set when a rollback request has arrived. Phase one must then stop.
	doomed atomic.Bool
	// phaseTwoTried is set once this process has tried phase two, and so may already have finished the branch.
	phaseTwoTried atomic.Bool
	// phaseOneDone is closed when phase one has ended. After that, phaseOneResult does not change.
	phaseOneDone   chan struct{}
	phaseOneResult phaseOneEnd

	// heldSession is the session that prepared the branch, on servers where no other session can finish the branch while that
	// session is open. It is nil once the session has been closed or taken for phase two. The registry's mutex guards
	// it.
	heldSession *session
	// heldSince is when the registry started to hold the session.
	heldSince time.Time
}

// footprints returns the footprints of a published branch.
func (b *branch) footprints() []footprint { return b.published.Load().footprints }

// phaseOneEnded reports whether phase one has ended.
func (b *branch) phaseOneEnded() bool {
	select {
	case <-b.phaseOneDone:
		return true
	default:
		return false
	}
}

// phaseOneEnd is the outcome of a branch's phase one.
type phaseOneEnd uint8

const (
	// endedUnknown means that the session broke during the prepare, so the branch may or may not be prepared.
	endedUnknown phaseOneEnd = iota
	endedPrepared
	endedFailed
)

// registry tracks the unfinished branches of a data source in this process, so that
// phase two can find them. It is safe for concurrent use.
//
// On MariaDB and older MySQL, a prepared branch stays attached to its session
// (database connection), which then leaves the application's pool. The registry
// holds that session for phase two. Afterwards it keeps the session as idle, for
// reuse.
type registry struct {
	// process is a random id by which the registry recognizes its branches in phase-two requests.
	process string
	// lastNumber is the most recently assigned branch number.
	lastNumber atomic.Uint64

	mu sync.Mutex
	// branches holds the branches that are in phase one or wait for phase two, keyed by origin.Branch.
	branches map[uint64]*branch
	// idle holds the sessions whose branch is finished. They wait to be reused when the pool opens a connection.
	idle []idleSession
	// lenders holds the pool's idle connections that have lent their session to a branch. See lend.go.
	lenders map[*conn]struct{}
	// heldCount is the number of branches with a held session.
	heldCount int
	// closed is set by close. From then on, no session is held or kept idle.
	closed bool
}

type idleSession struct {
	*session
	since time.Time
}

func newRegistry() *registry {
	return &registry{process: rand.Text(), branches: make(map[uint64]*branch), lenders: make(map[*conn]struct{})}
}

// begin starts tracking a new branch. It is called before the branch is registered, because a phase-two request may
// arrive before the registration's response.
func (r *registry) begin(tx *localTx, xid string, session sessionID) *branch {
	b := &branch{
		name: branchName{xid: xid}, tx: tx, phaseOneDone: make(chan struct{}),
		origin: origin{Process: r.process, Branch: r.lastNumber.Add(1), sessionID: session},
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.branches[b.origin.Branch] = b
	return b
}

// find returns the branch with the given application data, or nil. ranHere reports whether the branch's phase one ran
// in this process. If ranHere is true and found is nil, the branch has failed or phase two has already finished it.
func (r *registry) find(data string) (found *branch, ranHere bool) {
	number, ranHere := branchNumberIn(data, r.process)
	if !ranHere {
		return nil, false
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.branches[number], true
}

// holdersIn returns the branches of global transaction xid that keep locks until its phase two, except for the waiting
// branch. If xid is "", it returns those of all transactions.
func (r *registry) holdersIn(xid string, waiting *branch) (found []*branch) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, b := range r.branches {
		if b != waiting && b.published.Load() != nil && (xid == "" || b.name.xid == xid) {
			found = append(found, b)
		}
	}
	return found
}

// forget removes a branch that has failed in phase one or has been finished by phase two.
func (r *registry) forget(b *branch) {
	unpublish(b)
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.branches, b.origin.Branch)
}

// fail ends phase one of a branch that is certainly not prepared. That includes a
// read-only branch that has already been committed.
func (r *registry) fail(b *branch) {
	r.forget(b)
	b.phaseOneResult = endedFailed
	close(b.phaseOneDone)
}

// hold keeps the session that prepared b, for use in phase two. It returns false if the registry is full or closed. The
// caller must then close the session.
func (r *registry) hold(b *branch, s *session) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.closed || r.heldCount+len(r.idle) >= maxHeldSessions {
		return false
	}
	r.heldCount++
	b.heldSession = s
	b.heldSince = time.Now()
	return true
}

// takeHeld hands the held session of b over to phase two. It returns nil if no session is held.
func (r *registry) takeHeld(b *branch) *session {
	r.mu.Lock()
	defer r.mu.Unlock()
	s := b.heldSession
	if s != nil {
		b.heldSession = nil
		r.heldCount--
	}
	return s
}

// recycle keeps a session whose branch is finished for reuse by the pool. If the registry is full or closed, it closes
// the session.
func (r *registry) recycle(s *session) {
	r.mu.Lock()
	full := r.closed || r.heldCount+len(r.idle) >= maxHeldSessions
	if !full {
		r.idle = append(r.idle, idleSession{s, time.Now()})
	}
	r.mu.Unlock()
	if full {
		_ = s.close() // the session is discarded anyway
	}
}

// takeIdle removes and returns the most recently recycled session, or nil if there is none.
func (r *registry) takeIdle() *session {
	r.mu.Lock()
	defer r.mu.Unlock()
	n := len(r.idle)
	if n == 0 {
		return nil
	}
	s := r.idle[n-1].session
	r.idle = r.idle[:n-1]
	return s
}

func (r *registry) idleCount() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return len(r.idle)
}

// closeIdle closes all sessions that wait for reuse.
func (r *registry) closeIdle() {
	for s := r.takeIdle(); s != nil; s = r.takeIdle() {
		_ = s.close() // the session is discarded anyway
	}
}

// takeExpired removes and returns the sessions that became held or idle before the given time, or all sessions if the
// registry is closed. The caller must close them.
func (r *registry) takeExpired(before time.Time) []*session {
	r.mu.Lock()
	defer r.mu.Unlock()
	var expired []*session
	for _, b := range r.branches {
		if b.heldSession != nil && (r.closed || b.heldSince.Before(before)) {
			expired = append(expired, b.heldSession)
			b.heldSession = nil
			r.heldCount--
		}
	}
	kept := r.idle[:0]
	for _, s := range r.idle {
		if r.closed || s.since.Before(before) {
			expired = append(expired, s.session)
		} else {
			kept = append(kept, s)
		}
	}
	r.idle = kept
	return expired
}

// close stops the registry from keeping sessions, and returns all held and idle sessions for the caller to close.
func (r *registry) close() []*session {
	r.mu.Lock()
	r.closed = true
	r.mu.Unlock()
	return r.takeExpired(time.Time{})
}

// report sends the outcome of phase one to the coordinator. This is only an optimization, because phase two can
// discover the outcome itself, so a failure is just logged.
func (r *Resource) report(ctx context.Context, b *branch, status protocol.BranchStatus) {
	r.reportWithData(ctx, b, status, "")
}

// reportLocksOnly reports to the coordinator that a prepared branch has no changes to commit. The branch still needs
// phase two to release its locks.
func (r *Resource) reportLocksOnly(ctx context.Context, b *branch) {
	r.reportWithData(ctx, b, protocol.BranchPhaseOneDone, ext.WithLocksOnly(b.origin.String()))
}

// reportWithData is like report, but also replaces the branch's application data if data is not empty.
func (r *Resource) reportWithData(ctx context.Context, b *branch, status protocol.BranchStatus, data string) {
	ctx, cancel := cleanupContext(ctx)
	defer cancel()
	err := r.cfg.Coordinator.ReportBranch(ctx, rm.Report{
		Branch: rm.Branch{XID: b.name.xid, ID: b.name.id, Type: protocol.TypeXA, ResourceID: r.cfg.ResourceID, ApplicationData: data},
		Status: status,
	})
	if err != nil {
		r.cfg.Log.Warn("the end of phase one could not be reported", "xid", b.name.xid, "branch", b.name.id, "status", status, "err", err)
	}
}

func (n branchName) String() string { return fmt.Sprintf("branch %d of %s", n.id, n.xid) }
