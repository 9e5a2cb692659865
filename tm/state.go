package tm

import "github.com/qiao-tx/qiao/protocol"

// state represents this process's knowledge of a transaction's outcome, which may lag behind the coordinator's. All
// transitions are in state.next. DESIGN.md has a diagram.
type state uint8

const (
	// active is the initial state, in which work, hooks and SetRollbackOnly are accepted. The transaction stays active
	// while a commit waits for running work.
	active state = iota
	// prepared means that nothing can prevent the commit request.
	prepared
	// abandoned means that this process has ended the transaction without a confirmed rollback. The coordinator rolls
	// it back at its timeout.
	abandoned
	// rolledBack means that the coordinator has decided to roll back, and has carried out no commit request.
	rolledBack
	// inDoubt means that a commit request may have been carried out, so only the coordinator knows the outcome.
	inDoubt
	// committed means that the last commit request has succeeded.
	committed
	// overruled means that the coordinator has decided to roll back, although it may have received a commit request.
	overruled
)

// event is an input to the state machine of a transaction.
type event uint8

const (
	// commitCalled means that a commit has started. It may be a retry.
	commitCalled event = iota
	// workAwaited means that the commit has run its hooks, and no work is still running.
	workAwaited
	// requestNotSent means that the commit request was certainly not carried out, and the transaction can continue.
	requestNotSent
	// requestSent means that the commit request may have been carried out, but did not return success.
	requestSent
	// commitConfirmed means that the coordinator has replied that the transaction commits.
	commitConfirmed
	// rollbackConfirmed means that the coordinator has replied that the transaction rolls back.
	rollbackConfirmed
	// givenUp means that the owner or Shutdown is done with the transaction.
	givenUp
)

// next returns the state that follows s after e. Commit, Rollback and Shutdown may be repeated and may race, so any
// event can occur in any state. An event that adds no information leaves the state unchanged.
func (s state) next(e event) state {
	switch {
	case e == commitConfirmed:
		return committed
	case e == commitCalled && s == committed: // the result of a repeated Commit depends only on the new response
		return inDoubt
	case e == workAwaited && s == active:
		return prepared
	case e == requestNotSent && s == prepared:
		return active
	case e == requestSent && s == rolledBack:
		return overruled
	case e == requestSent && !s.commitSent():
		return inDoubt
	case e == rollbackConfirmed && s == inDoubt:
		return overruled
	case e == rollbackConfirmed && !s.commitSent():
		return rolledBack
	case e == givenUp && (s == active || s == prepared):
		return abandoned
	}
	return s
}

// commitSent reports whether a commit request may have been carried out. If so, a transaction that the coordinator does
// not know may have committed and been forgotten.
func (s state) commitSent() bool { return s == inDoubt || s == committed || s == overruled }

// rollsBack reports whether the coordinator has confirmed a rollback.
func (s state) rollsBack() bool { return s == rolledBack || s == overruled }

// apply advances the state by e, and returns the new state.
func (t *Tx) apply(e event) state {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.state = t.state.next(e)
	return t.state
}

// confirm advances the state by e, which is commitConfirmed or rollbackConfirmed. If the new state reflects that
// decision, it also stores status, the coordinator's response.
func (t *Tx) confirm(e event, status protocol.GlobalStatus) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.state = t.state.next(e)
	if e == commitConfirmed || t.state.rollsBack() {
		t.status = status
	}
}

// current returns the state. If the coordinator has confirmed a commit or rollback, it also returns the status from
// that response.
func (t *Tx) current() (state, protocol.GlobalStatus) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.state, t.status
}

// commitSent reports whether a commit request for t may have been carried out.
func (t *Tx) commitSent() bool {
	s, _ := t.current()
	return s.commitSent()
}
