package xa

import (
	"cmp"
	"context"
	"database/sql/driver"
	"errors"
	"fmt"
	"time"

	"github.com/qiao-tx/qiao/datasource/wrap"
	"github.com/qiao-tx/qiao/internal/inflight"
	"github.com/qiao-tx/qiao/internal/sqlerr"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/rm"
)

// localTx is a local transaction, and implements phase one of XA. Inside a global
// transaction it is a branch: beginBranch registers it, run executes its statements,
// and commit prepares it. Outside a global transaction, or if it is read-only, it
// wraps a plain transaction of the driver.
//
// A rollback request may arrive while phase one is still running. It marks the
// branch as doomed, and phase one then aborts at the next opportunity.
type localTx struct {
	conn *conn
	// xid identifies the global transaction. It is "" outside of one.
	xid string
	// caller represents the code that began the branch: the initiator's function or
	// a request handler. It counts the branch in its receipt, a list of work that is
	// compared with the registered branches at the global commit. It may be nil.
	caller *inflight.Scope
	// plain is the driver's transaction. It is nil for a branch.
	plain driver.Tx
	opts  driver.TxOptions
	// joinable is true if the transaction began outside any global transaction and has run no statement, so that it can
	// still join one.
	joinable bool
	// joined is the transaction that replaced this one when it joined, or nil.
	joined *localTx
	// joinFailed is set in a replacement that has no database transaction, and only returns abortCause.
	joinFailed bool
	// part is set if the local transaction runs in a shared branch, which is another localTx.
	part *part
	// branch is the state that is shared with phase two. It is nil for a plain transaction and for a part.
	branch *branch
	// guard keeps the branch from overwriting changes of AT branches. It is nil if
	// that check is not needed.
	guard *atGuard
	// checkedBy is the guard that has checked the committed parts of a shared branch.
	checkedBy *atGuard
	// hasSavepoint is set once a part has set its savepoint in the branch.
	hasSavepoint bool
	// footprintsAt holds the number of footprints at each savepoint of the application.
	footprintsAt map[string]int
	// marking is the timer after which a shared branch takes its marker, and marked is set once it has. See marker.go.
	marking *time.Timer
	marked  bool
	// lossUnnoticed makes the branch's failure roll back the global transaction.
	lossUnnoticed bool
	// began is when the branch was registered, or shortly before.
	began time.Time
	// started is set once the session has entered the branch's database transaction.
	started bool
	// ended is set once the session has left that transaction. If it was aborted, abortCause is the error for later
	// calls.
	ended      bool
	abortCause error
	// op makes the global commit wait for this transaction. It is nil until the first write.
	op *inflight.Op
	// lastErr is the error of the last statement.
	lastErr error
	// ctxErr is the Err method of BeginTx's context, or nil.
	ctxErr func() error
	record
}

// record describes the statements that a branch has run.
type record struct {
	// wrote is set by the first statement that may write.
	wrote bool
	// footprints record the statements with which the branch has changed or locked rows.
	footprints []footprint
	// noOps holds the branch's writes as long as none seems to have changed a row. changed is set once a write may
	// have. See noop.go.
	noOps   []noOp
	changed bool
	// hasNewChange is set if a write has changed rows since the record was last published.
	hasNewChange bool
	// queries holds the distinct statements of a handler's branch that look as if they only read.
	queries []string
}

// beginLocal begins an explicit local transaction. It is a branch of global transaction xid or a part of one, unless
// xid is "" or the transaction is read-only and has no writes to see.
func (c *conn) beginLocal(ctx context.Context, xid string, opts driver.TxOptions, first *statement) (*localTx, error) {
	if xid != "" {
		if t, err := c.beginPart(ctx, xid, opts, first, true /* explicit */); t != nil || err != nil {
			return t, err
		}
	}
	if xid != "" && !opts.ReadOnly {
		return c.beginBranch(ctx, xid, opts, first)
	}
	t := &localTx{conn: c, xid: xid, opts: opts, caller: inflight.ScopeOf(ctx), joinable: xid == "" && c.tx == nil}
	err := c.callDriver(ctx, func() (err error) {
		t.plain, err = wrap.Begin(ctx, c.inner, opts)
		return err
	})
	if err != nil {
		return nil, err
	}
	c.tx = t
	return t, nil
}

// beginPart begins a local transaction in the shared branch of the function or handler of ctx. It returns nil if the
// work must run outside of that branch.
func (c *conn) beginPart(ctx context.Context, xid string, opts driver.TxOptions, first *statement, explicit bool) (*localTx, error) {
	p, err := c.joinShare(ctx, xid, opts, first, explicit)
	if p == nil {
		return nil, err
	}
	c.tx = &localTx{conn: c, xid: xid, caller: p.share.scope, part: p}
	return c.tx, nil
}

// abortsWith declares that database/sql rolls the transaction back once ctxErr returns an error.
func (t *localTx) abortsWith(ctxErr func() error) {
	if p := t.part; p != nil {
		p.mu.Lock()
		defer p.mu.Unlock()
		if p.ended {
			return
		}
		t = p.tx
	}
	t.ctxErr = ctxErr
	t.op.AbortsWith(ctxErr)
}

// join makes an unused plain transaction part of global transaction xid. It rolls t back and begins t.joined in its
// place, because MySQL cannot turn an open transaction into a branch.
func (t *localTx) join(ctx context.Context, xid string, first *statement) error {
	c := t.conn
	err := t.restartIn(ctx, xid, first)
	if err != nil {
		// The session is in autocommit mode now, so later statements must not reach it.
		err = fmt.Errorf("%w: it could not join %s: %w", ErrMustRollBack, xid, wrap.NotRepeatable(err))
		t.joined = &localTx{conn: c, xid: xid, joinFailed: true, abortCause: err}
		c.tx = t.joined
	}
	t.joined.abortsWith(t.ctxErr)
	return err
}

// restartIn rolls t back, and begins t.joined in global transaction xid.
func (t *localTx) restartIn(ctx context.Context, xid string, first *statement) (err error) {
	if err := t.rollback(ctx); err != nil {
		return err
	}
	t.joined, err = t.conn.beginLocal(ctx, xid, t.opts, first)
	return err
}

// beginBranch begins a branch of global transaction xid. It looks up the session's identity, registers the branch with
// the coordinator, and starts it in the database, unless that can wait for the first statement. first is the branch's
// first statement, or nil if that is not known yet.
//
// After an error the session is either unchanged or marked as broken.
func (c *conn) beginBranch(ctx context.Context, xid string, opts driver.TxOptions, first *statement) (_ *localTx, err error) {
	if err := c.res.poolWatch.Admit(xid, true /* writes */); err != nil { // This fails while a deadlock on the pool is being broken.
		return nil, err
	}
	t := &localTx{conn: c, xid: xid, opts: opts, caller: inflight.ScopeOf(ctx)}
	if err := t.trackFirstWrite(first); err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			t.op.Done(err)
		}
	}()
	if err := c.reattach(ctx); err != nil { // The session may still be reserved for phase two of an earlier branch.
		return nil, err
	}
	r := c.res
	if r.refusal != nil {
		return nil, r.refusal
	}
	if err := (branchName{xid: xid}).check(); err != nil {
		return nil, err
	}
	guard, err := r.newATGuard(ctx, xid)
	if err != nil {
		return nil, err
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	if c.id == nil {
		id, err := r.db.identifySession(ctx, c.session)
		if err != nil {
			return nil, fmt.Errorf("ask the session for its number: %w", err)
		}
		c.id = &id
	}
	opened, err := r.db.beginUnnamed(ctx, c.session, opts) // PostgreSQL begins now. MySQL needs the branch's id first.
	if err != nil {
		return nil, err
	}

	t.guard = guard
	t.began = time.Now()
	t.started = opened
	t.branch = r.branches.begin(t, xid, *c.id)
	if err := t.register(ctx, t.branch); err != nil {
		t.abort(ctx)
		return nil, fmt.Errorf("register the branch of %s: %w", xid, wrap.NotRepeatable(err))
	}

	// XA START is normally sent together with the first statement, in one query (a
	// script). Send it now if the session cannot run scripts, or if setting the
	// isolation level or the guard's queries need separate statements.
	if c.scripter == nil || opts.Isolation != 0 || t.guard != nil {
		if err := t.start(ctx); err != nil {
			return nil, err
		}
	}
	if t.branch.doomed.Load() {
		t.abort(ctx)
		return nil, t.abortCause
	}
	c.tx = t
	return t, nil
}

// register registers b with the coordinator, and sets its id.
func (t *localTx) register(ctx context.Context, b *branch) error {
	cfg := &t.conn.res.cfg
	id, err := cfg.Coordinator.RegisterBranch(ctx, rm.Registration{
		XID: t.xid, Type: protocol.TypeXA, ResourceID: cfg.ResourceID,
		ApplicationData: b.origin.String(), RequestKey: t.caller.NewRequestKey(),
	})
	if err != nil {
		return err
	}
	b.name.id = id
	t.caller.Registered()
	return nil
}

// start starts the branch in the database, unless it has already started. An error ends the branch.
func (t *localTx) start(ctx context.Context) error {
	if t.started {
		return nil
	}
	if err := t.conn.res.db.start(ctx, t.conn.session, t.branch.name, t.opts); err != nil {
		t.conn.broken = true // the branch may have started, or the isolation level may be set
		return t.abortAndReport(ctx, err)
	}
	t.started = true
	return nil
}

// run runs one statement inside a global transaction, either in a branch or in a read-only local transaction.
func (t *localTx) run(ctx context.Context, st *statement, call driverCall) (err error) {
	if t.part != nil {
		return t.part.run(ctx, st, call)
	}
	if t.joinFailed {
		return t.abortCause
	}
	work := func() error { return call(ctx, t.conn) }
	r := t.conn.res
	s := t.conn.session
	s.mu.Lock()
	defer s.mu.Unlock()
	defer func() {
		t.lastErr = err
		t.noteWrite(st)
	}()
	if err := r.refuseUnseen(ctx, t.xid, t.branch, st); err != nil {
		return err
	}
	if t.plain != nil {
		if err := r.db.checkReadOnly(ctx, s, st.query); err != nil {
			return err
		}
		if err := t.holdNotifications(ctx, st); err != nil {
			return err
		}
		return work()
	}

	if err := t.checkAborted(ctx); err != nil {
		return err
	}
	if err := r.db.checkInBranch(st.query); err != nil {
		return err
	}
	if err := t.trackFirstWrite(st); err != nil {
		return err
	}
	if err := t.guard.addTables(ctx, t, st.query); err != nil {
		return err
	}

	// Start the branch if necessary. A write that can be sent in a script (a bound
	// write) does that itself, in the same round trip.
	write, bound := s.bind(ctx, st)
	switch {
	case bound:
		runUnbound := work
		work = func() error { return t.execBound(ctx, st, write, runUnbound) }
	case !t.started && ctx.Err() != nil:
		return ctx.Err() // only this statement fails; the branch stays usable
	default:
		if err := t.start(ctx); err != nil {
			return err
		}
		if err := t.holdNotifications(ctx, st); err != nil {
			return err
		}
	}

	err = t.runWithDeadlockProbe(ctx, st, func() error { return t.runWithPoolWatch(ctx, st, work) })
	if err != nil {
		if !t.started && t.confirmStart(ctx) != nil { // the failed script has ended the branch
			return t.blameRollbackRequest(err)
		}
		if t.checkAborted(ctx) != nil { // a rollback request has interrupted the statement
			return t.blameRollbackRequest(err)
		}
		return r.db.explain(err)
	}
	t.recordFootprint(st)
	return nil
}

// checkAborted returns nil if the branch may continue, and otherwise the reason why it was aborted. If a rollback
// request has arrived and no rows are open, it first rolls the branch back. The caller holds the session's mutex.
func (t *localTx) checkAborted(ctx context.Context) error {
	if !t.ended && t.branch.doomed.Load() && t.conn.openRows == 0 {
		t.abort(ctx)
	}
	return t.abortCause
}

// errDoomed is the error of a branch that was aborted because its rollback request arrived during phase one.
var errDoomed = fmt.Errorf("%w: it is rolling back, and the local transaction was rolled back with it", rm.ErrNotActive)

// abort rolls back a branch that is not prepared, and ends phase one. The caller holds the session's mutex, or is the
// session's only user.
func (t *localTx) abort(ctx context.Context) {
	if t.ended {
		return
	}
	ctx, cancel := cleanupContext(ctx)
	defer cancel()
	s := t.conn.session
	t.ended = true
	t.abortCause = fmt.Errorf("%w: it was rolled back", ErrMustRollBack)
	if t.branch.doomed.Load() {
		t.abortCause = errDoomed
		t.op.Done(errDoomed)
	}
	if !s.broken && t.started {
		if err := t.conn.res.db.rollback(ctx, s, t.branch.name); err != nil {
			s.broken = true
		}
	}
	if s.broken {
		_ = s.inner.Close() // the database rolls back when the session ends
	}
	t.conn.res.branches.fail(t.branch)
}

// trackRows marks the session as busy until rows is closed. A rollback request that arrives in the meantime is carried
// out on close.
func (t *localTx) trackRows(ctx context.Context, rows driver.Rows) driver.Rows {
	s := t.conn.session
	s.openRows++
	return wrap.Owned(rows, func(error) error {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.openRows--
		_ = t.checkAborted(ctx) // the next call returns the error
		return nil
	})
}

// commit prepares the branch, or commits a plain transaction. If it fails, the local transaction has been rolled back,
// unless the error is ErrOutcomeUnknown.
func (t *localTx) commit(ctx context.Context) (err error) {
	if t.part != nil {
		t.conn.tx = nil
		return t.part.commit(ctx)
	}
	if t.joinFailed {
		t.conn.tx = nil
		return t.abortCause
	}
	t.op.AbortsWith(nil) // from here on, the end of the context no longer implies a rollback
	defer func() { t.op.Done(err) }()
	c := t.conn
	c.mu.Lock()
	defer c.mu.Unlock()
	c.tx = nil
	if t.plain != nil {
		return t.plain.Commit()
	}
	if err := t.checkAborted(ctx); err != nil {
		return err
	}
	r := c.res
	if t.elapsed() > r.cfg.BranchTimeout {
		return t.abortAndReport(ctx, t.timeoutError(t.elapsed()))
	}

	// Ignore the caller's cancellation, so that the prepare is not interrupted halfway.
	prepareCtx, cancel := context.WithTimeout(context.WithoutCancel(ctx), r.cfg.BranchTimeout)
	defer cancel()
	if err := t.start(prepareCtx); err != nil { // needed if the branch has run no statement
		return wrap.NotRepeatable(err)
	}
	if err := t.guard.check(prepareCtx, t); err != nil {
		return t.abortAndReport(ctx, fmt.Errorf("%v is not prepared: %w", t.branch.name, err))
	}
	// onlyLocks is set for a request handler's branch that has changed nothing.
	onlyLocks := t.caller.OwesReceipt() && (!t.wrote || t.hasChangedNothing(prepareCtx)) && !t.mayHaveHiddenWrites(prepareCtx)
	var result prepareResult
	err = t.runWithDeadlockProbe(prepareCtx, &statement{}, func() (err error) { // deferred constraints wait for locks here
		result, err = r.db.prepare(prepareCtx, c.session, t.branch.name, c.id)
		return err
	})
	if err != nil && prepareCtx.Err() != nil {
		err = errors.Join(t.timeoutError(t.elapsed()), wrap.NotRepeatable(err))
	}

	switch result {
	case prepareDone:
		if err := t.completePhaseOne(ctx); err != nil {
			return err
		}
		// The database prepares a branch even if it has changed nothing. Report that
		// it only holds locks. Otherwise, if its handler's call fails, it would
		// count as an orphan: work that would commit although the caller does not
		// know of it.
		if onlyLocks {
			r.reportLocksOnly(ctx, t.branch)
		}
		return nil
	case prepareReadOnly:
		t.ended = true
		r.branches.fail(t.branch) // The transaction has already committed, so phase two has nothing to do.
		r.report(ctx, t.branch, protocol.BranchPhaseOneRDONLY)
		return nil
	case prepareRefused:
		return t.abortAndReport(ctx, fmt.Errorf("prepare %v: %w", t.branch.name, wrap.NotRepeatable(err)))
	}
	return t.resolveUnknownPrepare(ctx, err)
}

// elapsed returns the time since the branch was registered. It consults the wall clock too, because the monotonic clock
// stops while the machine is suspended, which for a virtual machine may last hours.
func (t *localTx) elapsed() time.Duration {
	return max(time.Since(t.began), time.Since(t.began.Round(0))) // Round(0) strips the monotonic reading.
}

func (t *localTx) timeoutError(took time.Duration) error {
	return fmt.Errorf("%w: %v ran for %v, at most %v are allowed (BranchTimeout)",
		ErrBranchTimeout, t.branch.name, took.Round(time.Millisecond), t.conn.res.cfg.BranchTimeout)
}

// abortAndReport rolls back a branch that is certainly not prepared, and reports the failure to the coordinator. It returns err
// as annotated by blameRollbackRequest.
func (t *localTx) abortAndReport(ctx context.Context, err error) error {
	t.abort(ctx)
	t.reportFailure(ctx)
	return t.blameRollbackRequest(err)
}

// reportFailure tells the coordinator that the branch has been rolled back.
func (t *localTx) reportFailure(ctx context.Context) {
	status := protocol.BranchPhaseOneFailed
	if t.lossUnnoticed {
		status = protocol.BranchPhaseOnePrepareFailed // The coordinator then rolls the transaction back.
	}
	t.conn.res.report(ctx, t.branch, status)
}

// blameRollbackRequest wraps err in errDoomed if a rollback request has arrived. The request interrupts whatever the session is
// doing, so it is the likely cause of err.
func (t *localTx) blameRollbackRequest(err error) error {
	if !t.branch.doomed.Load() {
		return err
	}
	return fmt.Errorf("%w (%w)", errDoomed, wrap.NotRepeatable(err))
}

// completePhaseOne completes phase one after a successful prepare.
//
// It checks BranchTimeout once more, and rolls the branch back if it was prepared too late. The coordinator may have
// stopped waiting for the branch by then, and it would stay prepared forever.
func (t *localTx) completePhaseOne(ctx context.Context) error {
	c := t.conn
	r := t.conn.res
	t.ended = true
	if t.elapsed() > r.cfg.BranchTimeout {
		ctx, cancel := cleanupContext(ctx)
		defer cancel()
		if err := r.db.finish(ctx, c.session, t.branch.name, *c.id, false /* commit */); err != nil {
			return t.resolveUnknownPrepare(ctx, errors.Join(t.timeoutError(t.elapsed()), wrap.NotRepeatable(err)))
		}
		r.branches.fail(t.branch)
		t.reportFailure(ctx)
		return t.timeoutError(t.elapsed())
	}
	t.branch.phaseOneResult = endedPrepared
	t.publish()
	if r.db.staysAttached() { // On MariaDB and older MySQL, the session must be reserved for phase two.
		c.detach(t.branch)
	}
	close(t.branch.phaseOneDone)
	return nil
}

// resolveUnknownPrepare handles a prepare whose outcome is unknown. It closes the session and rolls the branch back from another
// session. That is safe because the branch has not been reported as prepared. If the rollback cannot be confirmed, it
// returns ErrOutcomeUnknown.
func (t *localTx) resolveUnknownPrepare(ctx context.Context, cause error) error {
	c := t.conn
	r := t.conn.res
	t.ended = true
	c.broken = true
	_ = c.inner.Close()
	cause = wrap.NotRepeatable(cause)
	ctx, cancel := cleanupContext(ctx)
	defer cancel()
	if err := r.ensureRolledBack(ctx, t.branch); err != nil {
		close(t.branch.phaseOneDone) // phase two will resolve the branch
		return fmt.Errorf("%w: prepare %v: %w (and %w)", ErrOutcomeUnknown, t.branch.name, cause, err)
	}
	r.branches.fail(t.branch)
	t.reportFailure(ctx)
	if sqlerr.FailedCertification(cause) || sqlerr.AbortedByApplier(cause) { // a conflict with another node of a MySQL cluster
		cause = fmt.Errorf("%w: %w", rm.ErrLockConflict, cause)
	}
	return t.blameRollbackRequest(fmt.Errorf("prepare %v, which is rolled back: %w", t.branch.name, cause))
}

// rollback rolls back the local transaction at the application's request.
func (t *localTx) rollback(ctx context.Context) error {
	c := t.conn
	if t.part != nil {
		c.tx = nil
		return t.part.rollback(ctx, nil /* cause */)
	}
	if t.joinFailed {
		c.tx = nil
		return nil
	}
	defer t.op.Done(cmp.Or(t.lastErr, errRolledBack))
	c.mu.Lock()
	defer c.mu.Unlock()
	c.tx = nil
	if t.plain != nil {
		err := t.plain.Rollback()
		if err != nil {
			c.broken = true
		}
		return err
	}
	if t.ended {
		return nil
	}
	t.abort(ctx)
	t.reportFailure(ctx)
	if c.broken {
		return fmt.Errorf("roll back %v: the session was closed instead", t.branch.name)
	}
	return nil
}
