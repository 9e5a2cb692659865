package coordinator

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/server/lockqueue"
	"github.com/qiao-tx/qiao/server/txn"
	"github.com/qiao-tx/qiao/storage"
)

// This file is the coordinator's main loop. Each transaction has a lane, a queue of
// calls. A call is an event, such as a branch registration or a commit request, with
// the handler for its reply. Serving a lane repeats these steps:
//
//  1. Take all queued calls, and load the transaction's state unless it is cached.
//  2. Run the state machine for each call (fold). The result is one Batch, an atomic
//     change of the stored transaction, and a list of effects.
//  3. Submit the Batch to the store, and return. No goroutine waits for the write.
//  4. In the store's callback, run the effects: send the replies, and send a round
//     (a set of phase-two requests). Then go back to step 1.
//
// The store refuses a Batch with storage.ErrMoved if another node has changed the
// transaction first. The calls are then decided again.

// run is the working state of a lane: the calls that are being decided, and the Batch that is being written.
//
// It has no lock, because only the goroutine that is serving the lane uses it. At first that is the goroutine that
// called enqueue. After each Batch, it is the goroutine that runs the store's callback.
type run struct {
	// state is the transaction's current state, or nil if it must be loaded.
	state *storage.State
	// loaded holds the result of load. state points to it after a load.
	loaded storage.State
	// maybeStale is true if state was cached from earlier calls. Writing from a stale state is safe, because the store
	// refuses the Batch if another node has changed the transaction. A reply without a Batch has no such check, so the
	// state must be loaded again first.
	maybeStale bool
	calls      []call
	// retrySingly holds the calls of a combined Batch that was refused, for example because of a lock conflict. They
	// are decided again one by one, so that one registration's conflict does not fail the other calls.
	retrySingly []call
	stepper     txn.Stepper
	folded      folded
	// revisionConflicts counts how often the current calls were decided again because another node had changed the
	// transaction first (storage.ErrMoved).
	revisionConflicts int
	// expectedResponses is the event that will deliver the responses of the latest round that this node has sent.
	expectedResponses txn.Event
	// onApplied and onBeginWritten are the lane's methods of the same names. The method values are stored to avoid an
	// allocation per Batch.
	onApplied, onBeginWritten func(error)
}

// maxRevisionConflicts is the limit of run.revisionConflicts, at which the calls fail.
const maxRevisionConflicts = 100

// serve decides the lane's queued calls, one Batch at a time, until the queue is empty. It returns early when it would
// have to wait for the store; onApplied or loadFirst then continues.
func (l *lane) serve() {
	for l.selectCalls() {
		if !l.decide() {
			return
		}
	}
	l.c.work.Done()
}

// selectCalls selects the calls to decide: one call from run.retrySingly if there is any, and otherwise all queued
// calls. It returns false if there are none, and the lane has stopped.
func (l *lane) selectCalls() bool {
	r := &l.run
	r.revisionConflicts = 0
	if len(r.retrySingly) > 0 {
		r.calls = append(r.calls[:0], r.retrySingly[0])
		r.retrySingly = r.retrySingly[1:]
		return true
	}
	r.retrySingly = nil
	return l.takeCallsOrStop()
}

// onApplied is the store's callback for the lane's Batch. It handles the result, and continues to serve the lane.
func (l *lane) onApplied(err error) {
	decided := l.handleStoreResult(err)
	if err == nil && l.c.orderedStore != nil {
		// The Batch has been written, so the state machine may reuse its memory.
		l.run.stepper.Reuse()
	}
	if decided || l.decide() {
		l.serve()
	}
}

// decide runs the current calls through the state machine, and submits the resulting Batch. It returns true if the
// calls are finished and the caller should continue to serve the lane. It returns false if a write or a load is in
// progress, whose completion continues on another goroutine.
//
// The Batch combines the requests of several clients, so no client's context can cancel it. It runs until the store
// responds.
func (l *lane) decide() bool {
	r := &l.run
	for {
		if l.hasToLoad() && !l.c.readsInline {
			l.c.cfg.Spawn(l.loadFirst)
			return false
		}
		if err := l.load(); err != nil {
			failCalls(r.calls, err)
			return true
		}
		if err := l.fold(); err != nil {
			failCalls(r.calls, err)
			return true
		}
		if r.folded.batch == nil {
			if r.maybeStale && !l.c.cfg.Sole {
				// No write will verify the cached state, so load the state and decide again.
				r.state = nil
				continue
			}
			l.runEffects()
			return true
		}
		if l.acknowledgeBeginEarly() {
			return true
		}
		err := l.submit()
		if err == nil {
			return false // The store's callback continues the lane.
		}
		if l.handleStoreResult(err) {
			return true
		}
	}
}

// submit passes the Batch to the store. Normally the store writes it immediately. If no client waits for the Batch, it
// is written together with the next write instead. The end of a transaction then needs no separate fsync, which would
// delay the same client's next transaction.
func (l *lane) submit() error {
	r := &l.run
	c := l.c
	if c.tracksReads() {
		c.noteXACommits(r.state, r.folded.next)
	}
	if !c.sharesStore() && releasesLocks(r.folded.batch) {
		// Record the rows that this Batch releases before it is submitted, so that
		// the checks for dirty reads and lost updates never find a row unlocked but
		// unrecorded.
		c.dirty.noteRelease(r.state, r.folded.next, c.cfg.Clock)
		if commits(r.state, r.folded.next) {
			c.splits.noteCommit(r.state, c.cfg.Clock)
			c.repeatable.noteCommit(r.state)
		}
		for b := range releasedBranches(r.state, r.folded.next) {
			c.noteWriter(l.xid, b.LockKey)
		}
		l.noteCommittedBranches()
	}
	if c.orderedStore != nil && txn.Unawaited(r.state) {
		if err := c.orderedStore.Enqueue(r.folded.batch, r.onApplied); err == nil {
			return nil
		}
	}
	// If other writers wait for the rows of a commit, let them start during the write.
	if l.allowsHandoff() {
		return l.submitCommit()
	}
	return c.cfg.Store.Submit(r.folded.batch, r.onApplied)
}

// noteCommittedBranches calls noteCommitted for each branch, if the Batch is the decision to commit.
func (l *lane) noteCommittedBranches() {
	if r := &l.run; commits(r.state, r.folded.next) {
		for b := range releasedBranches(r.state, r.folded.next) {
			l.c.noteCommitted(l.xid, b.ResourceID, b.LockKey, b.ApplicationData)
		}
	}
}

// handleStoreResult handles the store's result for the Batch. It returns false if the calls must be decided again from a freshly
// loaded state.
func (l *lane) handleStoreResult(err error) bool {
	r := &l.run
	stats := &l.c.stats
	l.notifyRecorder(err)
	if errors.Is(err, storage.ErrInvalidBatch) {
		// Discard the cached state. Another program may have changed the transaction without raising its revision.
		r.state = nil
	}
	switch {
	case err == nil:
		stats.batches.Add(1)
		if l.c.tracksReads() && releasesLocks(r.folded.batch) {
			l.noteCommittedBranches() // A scan that began during the write has still seen the old values.
		}
		r.state = r.folded.next
		r.maybeStale = false
		l.runEffects()
	case errors.Is(err, storage.ErrMoved):
		stats.moved.Add(1)
		r.state = nil
		r.revisionConflicts++
		if r.revisionConflicts < maxRevisionConflicts {
			return false
		}
		tooOften := fmt.Errorf("%s changed %d times while this request was being decided: %w", l.xid, maxRevisionConflicts, storage.ErrUnavailable)
		failCalls(r.calls, l.callerError(tooOften))
	case len(r.calls) > 1 && isConflict(err):
		r.retrySingly = append(r.retrySingly, r.calls...)
	default:
		// If the write has taken effect, nobody has sent the requests that should follow it.
		if errors.Is(err, storage.ErrUnknown) && txn.InPhaseTwo(txn.Status(r.folded.next)) && !txn.InPhaseTwo(txn.Status(r.state)) {
			l.c.continueAfterOutage(l.xid, err)
		}
		failCalls(r.calls, l.callerError(err))
		if !isConflict(err) {
			r.state = nil
		}
	}
	return true
}

// notifyRecorder notifies the Recorder of the Batch and its result.
func (l *lane) notifyRecorder(err error) {
	recorder := l.c.cfg.Recorder
	b := l.run.folded.batch
	if recorder == nil || b == nil {
		return
	}
	switch {
	case b.Finish == nil:
		if o, ok := recorder.(storage.ProgressObserver); ok && err == nil {
			o.Progressed(l.run.state, b)
		}
	case err == nil:
		recorder.Finished(l.run.state, b)
	case errors.Is(err, storage.ErrUnknown):
		recorder.InDoubt(b)
	}
}

// callerError returns the error to report to the current calls.
//
// After storage.ErrMoved, it is possible that the calls' own first Batch has changed the transaction (see
// storage.Store.Submit). An error that promises that nothing was written is then converted to storage.ErrUnknown.
func (l *lane) callerError(err error) error {
	mayHaveWritten := l.run.revisionConflicts > 0 && l.c.orderedStore == nil
	if mayHaveWritten && (errors.Is(err, storage.ErrUnavailable) || errors.Is(err, storage.ErrClosed)) {
		return fmt.Errorf("%w: %v", storage.ErrUnknown, err) // Do not wrap err, which promises that nothing was written.
	}
	return err
}

// isConflict reports whether the store has refused a Batch because of a part of its content, such as one registration.
// Nothing was written in that case.
func isConflict(err error) bool {
	var held *storage.LockHeld
	return errors.As(err, &held) || errors.Is(err, storage.ErrFull) || errors.Is(err, storage.ErrUnfit) || errors.Is(err, storage.ErrInvalidBatch)
}

// loadFirst loads the transaction, and then continues to decide and serve. It runs on a separate goroutine, because the
// load blocks.
func (l *lane) loadFirst() {
	if err := l.load(); err != nil {
		failCalls(l.run.calls, err)
	} else if !l.decide() {
		return
	}
	l.serve()
}

// hasToLoad reports whether load will read from the store.
func (l *lane) hasToLoad() bool {
	r := &l.run
	if r.state != nil {
		return false
	}
	// A begin needs no load, because its XID is new. If the XID does exist, the store returns ErrMoved, and the next
	// attempt loads it.
	_, begins := r.calls[0].event.(*txn.Begin)
	return !begins || r.revisionConflicts > 0
}

// load ensures that run.state is set.
func (l *lane) load() error {
	r := &l.run
	if r.state != nil {
		return nil
	}
	// For a begin, the state stays empty, because the transaction does not exist yet.
	r.loaded = storage.State{}
	if l.hasToLoad() {
		var err error
		r.loaded, err = l.c.loadOrBegun(context.Background(), l.xid, l.begun.Load())
		if err != nil {
			return fmt.Errorf("load %s: %w", l.xid, l.callerError(err))
		}
	}
	r.loaded.XID = l.xid
	r.state = &r.loaded
	r.maybeStale = false
	return nil
}

// folded is the combined result of several calls. decidedAt is the time of the decision, in Unix milliseconds. batch
// merges the calls' changes, and is nil if nothing changes. next is the state after batch, and effects holds the
// effects of each call.
type folded struct {
	decidedAt int64
	batch     *storage.Batch
	next      *storage.State
	effects   []callEffects
}

// callEffects holds the effects of one call until the Batch is durable.
type callEffects struct {
	call    call
	effects []txn.Effect
}

// fold runs the state machine for each current call in order, and combines the results in run.folded.
func (l *lane) fold() error {
	r := &l.run
	r.stepper.Reset()
	f := &r.folded
	*f = folded{decidedAt: l.c.nowMillis(), next: r.state, effects: f.effects[:0]}
	machine := l.c.cfg.Current.Load()
	for _, current := range r.calls {
		if registering, ok := current.handler.(*registration); ok {
			registering.tracked = l.c.isTracked(f.next)
		}
		t, err := r.stepper.Step(machine, f.next, f.decidedAt, l.c.repeatable.validatedEvent(f.next, current))
		if err != nil {
			return err
		}
		f.next = t.Next
		f.effects = append(f.effects, callEffects{current, t.Effects})
		switch {
		case f.batch == nil:
			f.batch = t.Batch
		case t.Batch != nil:
			f.batch = f.batch.Then(t.Batch)
		}
	}
	if len(r.calls) > 1 {
		f.dropObsoleteSends(txn.Status(f.next))
		if f.batch != nil {
			next := *f.next
			next.Revision = r.state.Revision + 1 // the merged Batch raises the revision only once
			f.next = &next
			f.batch.LeadsTo(f.next)
		}
	}
	return nil
}

// dropObsoleteSends removes phase-two requests that a later event in the same fold has made obsolete. status is the
// transaction's status after all events.
//
// For example, a saga's client may reverse or end the saga in the same Batch as the decision. Or a branch's response
// may arrive together with the Tick that would repeat its request.
func (f *folded) dropObsoleteSends(status protocol.GlobalStatus) {
	stillNeeded := func(o txn.Order) bool {
		return !f.next.Finished() && (o.Type == protocol.TypeSaga || f.next.Branch(o.BranchID) != nil)
	}
	for i := range f.effects {
		f.effects[i].effects = slices.DeleteFunc(f.effects[i].effects, func(e txn.Effect) bool {
			s, ok := e.(txn.Send)
			if !ok {
				return false
			}
			sameDirection := txn.InPhaseTwo(status) && s.Rollback == txn.RollingBack(status)
			return !sameDirection || !slices.ContainsFunc(s.Orders, stillNeeded)
		})
	}
}

// runEffects executes the effects of the current calls: replies, phase-two requests and bookkeeping. The Batch that
// caused them must be durable, or be queued by acknowledgeBeginEarly.
func (l *lane) runEffects() {
	f := &l.run.folded
	if l.c.tracksReads() {
		l.c.writers.follow(l.xid, f.next, l.c.cfg.Clock)
	}
	wakesLockWaiters := releasesLocks(f.batch)
	if f.batch != nil || f.next.Finished() {
		l.c.trackFailure(l.xid, f.next)
	}
	status := f.next.Global.Status
	if f.next.Finished() || (status != protocol.StatusBegin && !txn.InPhaseTwo(status)) {
		l.c.resourceWaits.forget(l.xid) // Do this for a finished transaction too, because a late response may have added it again.
	}

	for _, pending := range f.effects {
		replied := false
		for _, e := range pending.effects {
			switch e := e.(type) {
			case txn.Reply:
				pending.call.answer(e, nil)
				replied = true
			case txn.Wait:
				// The reply follows with txn.Settled, after the first round of phase two.
				l.addWaiter(pending.call)
				replied = true
			case txn.Settled:
				l.replyToWaiters(e.Status)
			case txn.Send:
				l.sendPhaseTwo(e, f.decidedAt)
			case txn.Decided:
				// The transaction is decided, so drop its keep-alive lease and its
				// recorded reads.
				l.c.initiators.forget(l.xid)
				l.c.forgetReads(l.xid)
				l.c.rollbacks.add(l.xid, e.Undoing)
				l.c.locks.step(lockqueue.Decided{XID: l.xid, Status: e.Status})
				wakesLockWaiters = true
				late := isTimeoutRollback(pending.call.event, e.Status)
				l.c.stats.decided(e.Status, late)
				if late {
					l.c.timeouts.add(l.run.state)
				}
			case txn.Lost:
				// A database has lost a committed branch. Report that as a hazard, a
				// sign that the transaction may not be atomic.
				l.c.Hazard(l.run.state.Global.ApplicationID, e.Hazard(l.xid))
			case txn.Hazard:
				l.c.Hazard(l.run.state.Global.ApplicationID, ext.Hazard(e))
			case txn.Mismatch:
				// The branches differ from the work that the commit request lists.
				// Only a commit request causes this effect.
				pending.call.handler.(*commitRequest).mismatch = e
			case txn.Ended:
				l.onEnded(e)
			case txn.Stopped:
				// c.parked lists the transactions that wait for an operator.
				l.c.parked.add(l.xid, l.businessKey(), "its retries were stopped by an operator")
			case txn.Resumed:
				l.c.parked.remove(l.xid)
			}
		}
		if !replied {
			pending.call.answer(txn.Reply{}, nil)
		}
		// The responses of the latest round have not started another round, so reply to any remaining waiters. If
		// another node has advanced the transaction first, no later event on this node would wake them.
		if pending.call.event == l.run.expectedResponses {
			l.run.expectedResponses = nil
			l.replyToWaiters(txn.Status(f.next))
		}
	}

	clear(f.effects)
	f.batch = nil
	l.run.stepper.Reset()
	if wakesLockWaiters {
		l.c.locks.released(l.xid)
	}
}

// sendPhaseTwo sends the phase-two requests that were decided at the time decidedAt. It drops them if this node has
// stalled for longer than the timeout of a round since then. The due-loop of this or another node then repeats the
// requests anyway, and the transaction may have changed in the meantime.
func (l *lane) sendPhaseTwo(s txn.Send, decidedAt int64) {
	c := l.c
	if c.nowMillis()-decidedAt > c.cfg.Current.Load().AnswerMillis {
		c.stats.withheld.Add(uint64(len(s.Orders)))
		return
	}
	l.run.expectedResponses = c.startRound(l.xid, l.businessKey(), s)
}

func (one call) answer(r txn.Reply, err error) { one.handler.onReply(r, err) }

func failCalls(calls []call, err error) {
	for _, one := range calls {
		one.answer(txn.Reply{}, err)
	}
}
