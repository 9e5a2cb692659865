package xa

import (
	"context"
	"database/sql/driver"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/qiao-tx/qiao/datasource/wrap"
	"github.com/qiao-tx/qiao/internal/inflight"
	"github.com/qiao-tx/qiao/internal/sqlctx"
	"github.com/qiao-tx/qiao/internal/txstack"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/rm"
)

// turnPatience is how long a statement waits for another goroutine's idle local transaction. That goroutine may be
// waiting for the statement, which therefore continues in its own branch.
const turnPatience = time.Second

// errDiscarded is the error of statements whose function or handler has failed or ended without preparing its branch.
var errDiscarded = fmt.Errorf("%w: its function or handler has ended, and the XA branch was rolled back", rm.ErrNotActive)

// share lets the statements of one function or handler use one branch of a data source, so that they see each other's
// writes. The branch is prepared when the function ends. Each local transaction or autocommit statement is a part of
// the branch (part.go), and the parts take turns. See "The shared branch" in DESIGN.md.
type share struct {
	res   *Resource
	scope *inflight.Scope
	// open is the branch once a part has committed in it, until it is prepared or rolled back. Only the holder of the
	// turn changes it.
	open atomic.Pointer[localTx]

	mu sync.Mutex
	// holder is the part that has the turn, which is the right to use the branch. It is nil if the turn is free.
	holder *part
	// closed is set when the function has ended or its reply has begun. No part begins afterwards.
	closed bool
	// lost is the reason why the work of committed parts is gone. Later statements fail with it.
	lost error
	// lossUnnoticed is set if the initiator could request the commit without learning of lost, as after an early reply.
	lossUnnoticed bool
}

var _ inflight.Shared = (*share)(nil)

// shareOf returns the share of the function or handler of ctx, or nil. Only work that needs a branch creates one.
func (r *Resource) shareOf(ctx context.Context, create bool) *share {
	scope := inflight.ScopeOf(ctx)
	var newShare func() inflight.Shared
	if create {
		newShare = func() inflight.Shared { return &share{res: r, scope: scope} }
	}
	s, _ := scope.Share(r, newShare).(*share)
	return s
}

// state returns the fields closed and lost.
func (s *share) state() (closed bool, lost error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.closed, s.lost
}

// takeTurn waits until the branch is free, and returns a part that holds the turn. It returns nil if the turn belongs
// to a local transaction that cannot be waited for, because it was begun by the calling goroutine or is idle.
func (s *share) takeTurn(ctx context.Context, explicit bool) (*part, error) {
	for {
		s.mu.Lock()
		holder := s.holder
		if holder == nil {
			p := s.giveTurn(explicit)
			s.mu.Unlock()
			return p, nil
		}
		s.mu.Unlock()
		if holder.explicit && (holder.idleTime() >= turnPatience || holder.owner.IsCaller()) {
			return nil, nil
		}
		select {
		case <-holder.released:
		case <-time.After(turnPatience / 10):
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

// giveTurn gives the free turn to a new part of the calling goroutine. The caller holds s.mu.
func (s *share) giveTurn(explicit bool) *part {
	s.holder = &part{share: s, explicit: explicit, released: make(chan struct{})}
	if explicit {
		s.holder.owner = txstack.NewOwner(s.holder.released)
	}
	return s.holder
}

// endTurn frees the turn that p holds. If the share was closed meanwhile, it first finishes the branch.
func (s *share) endTurn(ctx context.Context, p *part) {
	s.mu.Lock()
	if s.closed && s.open.Load() != nil {
		s.mu.Unlock()
		_ = s.finishBranch(ctx) // the error is stored in s.lost
		s.mu.Lock()
	}
	s.holder = nil
	s.mu.Unlock()
	close(p.released)
}

// finishBranch prepares the open branch, or rolls it back if its work is lost. The caller holds the turn.
func (s *share) finishBranch(ctx context.Context) error {
	t := s.open.Swap(nil)
	s.mu.Lock()
	lost, unnoticed := s.lost, s.lossUnnoticed
	s.mu.Unlock()
	if t == nil {
		return lost
	}
	defer t.conn.returnSession()
	t.unmark(ctx)
	t.lossUnnoticed = unnoticed
	if lost != nil {
		_ = t.rollback(ctx) // on failure the session is closed
		return lost
	}
	t.conn.closeStatements()
	t.renew(ctx)
	if err := t.commit(ctx); err != nil {
		return s.lose(fmt.Errorf("the XA branch on %s: %w", protocol.HideCredentials(s.res.ID()), wrap.NotRepeatable(err)))
	}
	return nil
}

// lose records that the work of committed parts is gone, and fails the function or handler. It returns the first cause.
func (s *share) lose(cause error) error {
	s.mu.Lock()
	if s.lost == nil {
		s.lost = cause
	}
	cause = s.lost
	s.mu.Unlock()
	s.scope.Fail(cause)
	return cause
}

// prepareEarly prepares the open branch if it runs on the given session, which is needed for other work.
func (s *share) prepareEarly(ctx context.Context, on *session) error {
	p, err := s.takeTurn(ctx, false /* explicit */)
	if p == nil {
		return err
	}
	defer s.endTurn(ctx, p)
	if t := s.open.Load(); t == nil || t.conn.session != on {
		return nil
	}
	return s.finishBranch(ctx)
}

// close stops further parts. It returns the holder of the turn, whose endTurn finishes the branch. If the turn is free,
// close takes it for the caller.
func (s *share) close(lost error, lossUnnoticed bool) (holder *part, isCaller bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.closed = true
	s.lossUnnoticed = s.lossUnnoticed || lossUnnoticed
	if s.lost == nil {
		s.lost = lost
	}
	if s.holder == nil {
		return s.giveTurn(false /* explicit */), true
	}
	return s.holder, false
}

// Prepare implements inflight.Shared. If the function has returned, a local transaction that is still open is rolled
// back, unless it is the branch's only part. The scope has already checked that it has no writes to lose.
func (s *share) Prepare(ctx context.Context, returned bool) error {
	holder, isCaller := s.close(nil, !returned)
	switch {
	case isCaller:
		s.endTurn(ctx, holder)
	case !returned: // The holder prepares the branch when its turn ends.
	default:
		if holder.explicit && !holder.yield(ctx) {
			break
		}
		select {
		case <-holder.released:
		case <-ctx.Done():
			return s.lose(fmt.Errorf("a statement of the XA branch on %s did not end in time: %w", protocol.HideCredentials(s.res.ID()), ctx.Err()))
		}
	}
	_, lost := s.state()
	return lost
}

// Discard implements inflight.Shared.
func (s *share) Discard(unnoticed bool) {
	holder, isCaller := s.close(errDiscarded, unnoticed)
	if !isCaller {
		return
	}
	if t := s.open.Load(); t == nil || t.branch.phaseOneEnded() { // the rollback is done
		s.endTurn(context.Background(), holder)
		return
	}
	go s.endTurn(context.Background(), holder)
}

// joinShare begins a part in the shared branch of the function or handler of ctx. It returns nil if the work must run
// outside of that branch. first is nil if the work is a local transaction that has no statement yet.
func (c *conn) joinShare(ctx context.Context, xid string, opts driver.TxOptions, first *statement, explicit bool) (_ *part, err error) {
	s := c.res.shareOf(ctx, !opts.ReadOnly)
	if s == nil || sqlctx.NeedsOwnBranch(ctx) {
		return nil, nil
	}
	closed, lost := s.state()
	if closed {
		return nil, nil
	}
	if opts.ReadOnly && s.open.Load() == nil { // there are no writes to see
		return nil, lost
	}
	if first != nil && !explicit && usesSessionState(c.res.cfg.Dialect, first.query) {
		c.hasState = true
	}
	p, err := s.takeTurn(ctx, explicit)
	if p == nil {
		return nil, err
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if began, err := p.begin(ctx, c, xid, opts, first); !began {
		p.end(ctx, err)
		return nil, err
	}
	p.markIdle()
	return p, nil
}

// renew gives an old branch a new BranchTimeout. That limit ensures that a branch is prepared while the coordinator
// still waits for it, which it does for at least that long after any successful registration. So renew registers an
// empty branch.
func (t *localTx) renew(ctx context.Context) {
	r := t.conn.res
	if t.elapsed() < r.cfg.BranchTimeout/2 || t.branch.doomed.Load() {
		return
	}
	began := time.Now()
	empty := &branch{name: branchName{xid: t.xid}, origin: t.branch.origin}
	empty.origin.Branch = r.branches.lastNumber.Add(1)
	if t.register(ctx, empty) == nil {
		t.began = began
		r.report(ctx, empty, protocol.BranchPhaseOneRDONLY)
	}
}
