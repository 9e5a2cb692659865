package xa

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/wrap"
	"github.com/qiao-tx/qiao/internal/phasetwo"
	"github.com/qiao-tx/qiao/internal/sleep"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/rm"
)

var (
	// errNotFound means that the database has no prepared branch of that name that this session could finish.
	errNotFound = errors.New("XAER_NOTA: the database does not know the branch")
	// errReadOnly means that the session is connected to a replica or to a former primary.
	errReadOnly = errors.New("the server is read-only: it is not the primary")
	// errPhaseOneRunning means that phase one of the branch is still running in this process.
	errPhaseOneRunning = errors.New("phase one of the branch is still running")
	// errStillAttached means that the branch is still attached to the session that prepared it.
	errStillAttached = errors.New("the branch is prepared on a session that is still open, and only that session can finish it for now")
)

// Timeouts and intervals of phase two.
const (
	// phaseOneStopTimeout is how long a rollback waits for phase one to stop.
	phaseOneStopTimeout = 5 * time.Second
	// heldWait is how long to wait for a session to release its prepared branch, for example while the session is being
	// closed.
	heldWait = 2 * time.Second
	// pollInterval is the interval between checks while waiting for phase one or for a session.
	pollInterval = 10 * time.Millisecond
)

// phaseTwoAction describes one direction of phase two, commit or rollback, with the statuses to report for it.
type phaseTwoAction struct {
	commit                    bool
	done, retryable, notFound protocol.BranchStatus
	verb                      string
}

var (
	commitAction = phaseTwoAction{
		commit: true, done: protocol.BranchPhaseTwoCommitted, retryable: protocol.BranchPhaseTwoCommitFailedRetryable,
		notFound: protocol.BranchPhaseTwoCommitFailedXAERNOTARetryable, verb: "commit",
	}
	rollbackAction = phaseTwoAction{
		done: protocol.BranchPhaseTwoRollbacked, retryable: protocol.BranchPhaseTwoRollbackFailedRetryable,
		notFound: protocol.BranchPhaseTwoRollbackFailedXAERNOTARetryable, verb: "roll back",
	}
)

// Commit commits a prepared branch, whichever process prepared it. It is
// idempotent.
func (r *Resource) Commit(ctx context.Context, b rm.Branch) (protocol.BranchStatus, error) {
	return r.runPhaseTwo(ctx, b, commitAction)
}

// Rollback rolls back a prepared branch, whichever process prepared it. If phase one of the branch is still running in
// this process, Rollback stops it. It is idempotent.
//
// The status BranchPhaseTwoRollbackFailedXAERNOTARetryable means that the database does not know the branch, but that
// the branch may still be prepared later.
func (r *Resource) Rollback(ctx context.Context, b rm.Branch) (protocol.BranchStatus, error) {
	return r.runPhaseTwo(ctx, b, rollbackAction)
}

// runPhaseTwo carries out a phase-two request. It first makes sure that phase one is
// not running in this process. Then it finishes the branch on the session that
// prepared it, if that session is held. Sessions are held on MariaDB and older
// MySQL, where a prepared branch stays attached to its session. Otherwise it uses a
// session of the phase-two pool, which is separate from the application's pool.
func (r *Resource) runPhaseTwo(ctx context.Context, request rm.Branch, action phaseTwoAction) (protocol.BranchStatus, error) {
	n := branchName{request.XID, request.ID}
	r.budget.Watch(r.failoverWatcher) // Keep watching the database for failovers.
	b, ranHere := r.branches.find(request.ApplicationData)
	if b != nil && !r.awaitPhaseOne(ctx, b, action) {
		return action.retryable, fmt.Errorf("%s %v: %w", action.verb, n, errPhaseOneRunning)
	}
	if b != nil && r.finishOnHeldSession(ctx, b, action) {
		r.branches.forget(b)
		return action.done, nil
	}

	var origin origin
	if b != nil {
		origin = b.origin
	} else {
		origin, _ = originOf(request.ApplicationData)
	}
	local := r.localStateOf(b, ranHere)
	if local.prepared {
		firstAttempt := !b.phaseTwoTried.Swap(true)
		// Only PostgreSQL must have the branch. MySQL and MariaDB may forget a prepared branch that wrote nothing.
		local.mustExist = firstAttempt && action.commit && r.cfg.Dialect == schema.PostgreSQL
	}
	status, err := r.finishOnPool(ctx, n, origin, action, local)
	if err != nil {
		return status, fmt.Errorf("%s %v: %w", action.verb, n, wrap.Unanswered(err))
	}
	if b != nil {
		r.branches.forget(b)
	}
	return status, nil
}

// awaitPhaseOne reports whether phase one of b has ended. For a commit it returns at once. For a rollback it aborts
// phase one and waits up to phaseOneStopTimeout, and then tries to kill the session.
func (r *Resource) awaitPhaseOne(ctx context.Context, b *branch, action phaseTwoAction) bool {
	if s := b.share.Load(); s != nil && action.commit && !b.phaseOneEnded() { // The commit has not waited for the function.
		_ = s.Prepare(ctx, false /* returned */) // a failure is reported to the coordinator
		return b.phaseOneEnded() && b.phaseOneResult != endedFailed
	}
	if action.commit || b.phaseOneEnded() {
		return b.phaseOneEnded()
	}
	b.doomed.Store(true) // This tells phase one to stop.
	s := b.tx.conn.session
	stopping, cancel := context.WithTimeout(ctx, phaseOneStopTimeout)
	defer cancel()
	ticker := time.NewTicker(pollInterval)
	defer ticker.Stop()
	interrupted := false
	for {
		if s.mu.TryLock() {
			// No driver call is running, although rows may still be open.
			_ = b.tx.checkAborted(stopping) // rolls the doomed branch back, unless rows are open
			s.mu.Unlock()
		} else if !interrupted {
			interrupted = true
			r.interrupt(stopping, b)
		}
		select {
		case <-b.phaseOneDone:
			return true
		case <-stopping.Done():
			return ctx.Err() == nil && r.terminate(ctx, b)
		case <-ticker.C:
		}
	}
}

// interrupt cancels the statement that b's session is running in phase one. The statement might otherwise wait for a
// lock for as long as its transaction lasts.
func (r *Resource) interrupt(ctx context.Context, b *branch) {
	err := r.borrow(ctx, func(s querier) error {
		if b.phaseOneEnded() { // it ended while borrow waited; the session may be running other work
			return nil
		}
		return s.exec(ctx, r.db.interruptSQL(b.origin.sessionID))
	})
	if err != nil {
		r.cfg.Log.Warn("a statement of a branch that rolls back could not be interrupted", "xid", b.name.xid, "err", err)
	}
}

// terminate aborts phase one by killing its session, and reports whether phase one has ended. It does nothing while the
// session executes a statement. It is needed because the application may keep rows open indefinitely, while other
// transactions wait for the branch's locks.
func (r *Resource) terminate(ctx context.Context, b *branch) bool {
	t := b.tx
	s := b.tx.conn.session
	if !s.mu.TryLock() {
		return false
	}
	defer s.mu.Unlock()
	if b.phaseOneEnded() {
		return true
	}
	err := r.borrow(ctx, func(other querier) error { return other.exec(ctx, r.db.terminateSQL(b.origin.sessionID)) })
	if err != nil {
		r.cfg.Log.Warn("the session of a branch that rolls back could not be ended", "xid", b.name.xid, "err", err)
		return false
	}
	s.broken = true
	t.ended = true
	t.abortCause = errDoomed
	r.branches.fail(b)
	t.op.Done(errDoomed)
	return true
}

// finishOnHeldSession finishes b on the session that prepared it, and reports whether it succeeded. It returns false if that
// session is not held.
func (r *Resource) finishOnHeldSession(ctx context.Context, b *branch, action phaseTwoAction) bool {
	s := r.branches.takeHeld(b)
	if s == nil {
		return false
	}
	s.mu.Lock()
	err := error(errStillAttached)
	if !s.broken {
		err = r.db.finish(ctx, s, b.name, b.origin.sessionID, action.commit)
	}
	s.mu.Unlock()
	if err == nil {
		r.unref(s) // Release the branch's reference, so that the session can be reused.
		return true
	}
	_ = s.close() // then any session can finish the branch
	return false
}

// localState holds this process's knowledge of a branch before phase two queries the database.
type localState struct {
	// phaseOneOver is true if phase one can no longer affect the branch: it has failed, the branch is finished, or the
	// branch is prepared and detached from its session. There is then no need to look for that session.
	phaseOneOver bool
	// prepared is true if this process prepared the branch, and any session has been able to finish it since then.
	prepared bool
	// sessionClosing is true if this process has closed the session that prepared the branch. The server may not have noticed
	// yet.
	sessionClosing bool
	// mustExist is true if the database must have the branch, unless another process has committed it.
	mustExist bool
}

// localStateOf derives the localState from the results of registry.find.
func (r *Resource) localStateOf(b *branch, ranHere bool) localState {
	switch {
	case !ranHere:
		return localState{}
	case b == nil || b.phaseOneResult == endedFailed:
		return localState{phaseOneOver: true}
	case b.phaseOneResult == endedUnknown:
		return localState{}
	case r.db.staysAttached():
		return localState{sessionClosing: true}
	}
	return localState{phaseOneOver: true, prepared: true}
}

// finishOnPool finishes a branch on a session of the phase-two pool. If the session of phase one still has the branch,
// it polls for up to heldWait.
//
// A branch that the database does not know counts as done only if the session of phase one was gone before the branch
// was looked up. Only then is it certain that the branch is finished or will never be prepared.
func (r *Resource) finishOnPool(ctx context.Context, n branchName, origin origin, action phaseTwoAction, local localState) (status protocol.BranchStatus, err error) {
	deadline := time.Now().Add(heldWait)
	status = action.retryable
	err = r.borrow(ctx, func(s querier) error {
		for {
			// read the clock first, so that a paused process does not give up on a stale result
			timedOut := time.Now().After(deadline)
			presence, err := r.findOrigin(ctx, s, origin, local)
			if err != nil {
				return err
			}
			// listed says whether the database lists the branch as prepared although
			// it could not be finished.
			listed, err := r.finishIfReleased(ctx, s, n, origin.sessionID, action.commit, presence)
			notFound := errors.Is(err, errNotFound)
			missing := local.mustExist && notFound
			local.mustExist = false // an attempt that failed may have taken effect

			done := err == nil
			if notFound && !listed && presence == sessionGone {
				// The branch is finished or will never be prepared, unless this server has not received it yet.
				mayArriveLater := local.prepared && r.maybeOtherServer(ctx, s, origin)
				done = !mayArriveLater
			}
			// Waiting helps only while the server may still notice that this process has closed the session. After a
			// failover, the new server cannot know more.
			cannotLearnMore := !local.sessionClosing || (presence == presenceUnknown && timedOut)
			switch {
			case done:
				if missing {
					phasetwo.MarkMissing(ctx) // Report that the database has lost a branch that this process prepared.
				}
				status = action.done
				return nil
			case !notFound:
				return err
			case !listed && cannotLearnMore: // The branch may still be prepared later. The coordinator retries for a limited time.
				status = action.notFound
				return err
			case timedOut:
				return r.killIfIdle(ctx, s, origin, presence)
			}
			if err := sleep.For(ctx, pollInterval); err != nil {
				return fmt.Errorf("%w: %w", errStillAttached, err)
			}
		}
	})
	return status, err
}

// detachWait is how long to wait after a session has left the process list before another session finishes its prepared
// branch. MariaDB removes the session from the list before it detaches the branch. A branch that is finished in between
// seems to succeed, but keeps its locks.
const detachWait = 300 * time.Millisecond

// findOrigin reports whether the session of phase one still exists. It skips the query if the local state makes it
// unnecessary. When it returns sessionGone, another session may safely finish the branch.
func (r *Resource) findOrigin(ctx context.Context, s querier, origin origin, local localState) (sessionPresence, error) {
	if local.phaseOneOver {
		return sessionGone, nil
	}
	if origin.Process == "" { // a branch of Java
		return presenceUnknown, nil
	}
	presence, err := r.db.findSession(ctx, s, origin.sessionID)
	if err != nil {
		return presenceUnknown, fmt.Errorf("look for the session of phase one: %w", err)
	}
	if presence == sessionGone && r.db.staysAttached() {
		err = sleep.For(ctx, detachWait)
	}
	return presence, err
}

// maybeOtherServer reports whether s may be connected to a different server than phase one was. Such a server may not
// have received the branch yet.
func (r *Resource) maybeOtherServer(ctx context.Context, s querier, origin origin) bool {
	presence, err := r.db.findSession(ctx, s, origin.sessionID)
	return err != nil || presence == presenceUnknown
}

// killIfIdle kills the session of phase one if it has been idle for longer than a live client would hold it. Its client must
// then be gone. A server that was not notified, as when the client's machine loses power, may otherwise keep the
// session for hours. The branch stays prepared.
//
// killIfIdle always returns an error that matches errStillAttached, so that the
// coordinator retries the request.
func (r *Resource) killIfIdle(ctx context.Context, s querier, origin origin, presence sessionPresence) error {
	if presence == sessionPresent {
		if err := r.db.killIfIdle(ctx, s, origin.sessionID, max(r.cfg.Hold, 0)+heldWait); err != nil {
			return fmt.Errorf("%w; end it: %w", errStillAttached, err)
		}
	}
	return errStillAttached
}

// finishIfReleased finishes a prepared branch, unless the session of phase one exists and may still have the branch
// attached. It returns errNotFound if it skipped the branch or the database did not find it. In that case, listed
// reports whether the database lists the branch as prepared.
func (r *Resource) finishIfReleased(ctx context.Context, s querier, n branchName, from sessionID, commit bool, presence sessionPresence) (listed bool, err error) {
	if presence == sessionPresent {
		released, err := r.db.isReleased(ctx, s, n, from)
		if err != nil {
			return false, fmt.Errorf("ask whether the session of phase one has released the branch: %w", err)
		}
		if !released {
			return r.isListed(ctx, s, n)
		}
	}
	err = r.db.finish(ctx, s, n, from, commit)
	if !errors.Is(err, errNotFound) {
		return false, err
	}
	return r.isListed(ctx, s, n)
}

// isListed reports whether the database lists the branch as prepared. For the convenience of finishIfReleased, its
// error is errNotFound when the query succeeds.
func (r *Resource) isListed(ctx context.Context, s querier, n branchName) (bool, error) {
	names, err := r.db.listPrepared(ctx, s)
	if err != nil {
		return false, fmt.Errorf("list the prepared branches: %w", err)
	}
	return slices.Contains(names, n), errNotFound
}

// ensureRolledBack rolls back a branch that may or may not have been prepared.
func (r *Resource) ensureRolledBack(ctx context.Context, b *branch) error {
	status, err := r.finishOnPool(ctx, b.name, b.origin, rollbackAction, localState{sessionClosing: true})
	if err != nil {
		return err
	}
	if status != protocol.BranchPhaseTwoRollbacked {
		return errNotFound
	}
	return nil
}
