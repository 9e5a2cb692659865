package tm

import "github.com/qiao-tx/qiao/protocol"

// state is what this process knows of a transaction's outcome. DESIGN.md has a diagram.
type state uint8

const (
	// active takes work, hooks and SetRollbackOnly. A commit that waits for work leaves the transaction active.
	active state = iota
	// prepared means that nothing can prevent the commit request.
	prepared
	// abandoned means that the transaction has ended here without a confirmed rollback. The time-out rolls it back.
	abandoned
	// rolledBack means that the coordinator has decided to roll back, and has carried out no commit request.
	rolledBack
	// inDoubt means that a commit request may have been carried out, so only the coordinator knows the outcome.
	inDoubt
	// committed means that the last commit request has succeeded.
	committed
	// overruled means that the coordinator has decided to roll back, although it may have had a commit request.
	overruled
)

// event is something that may change a transaction's state.
type event uint8

const (
	// commitCalled: a commit begins, perhaps a repeated one.
	commitCalled event = iota
	// workAwaited: the commit has run its hooks, and no work is left.
	workAwaited
	// requestNotSent: the commit request certainly was not carried out, and the transaction goes on.
	requestNotSent
	// requestSent: the commit request may have been carried out, and has not succeeded.
	requestSent
	// commitConfirmed: the coordinator has answered that the transaction commits.
	commitConfirmed
	// rollbackConfirmed: the coordinator has answered that the transaction rolls back.
	rollbackConfirmed
	// givenUp: the owner or Shutdown is done with the transaction.
	givenUp
)

// next returns the state after e. Commit, Rollback and Shutdown may be repeated and may race, so every event can meet
// every state; one that says nothing new leaves the state as it is.
func (s state) next(e event) state {
	switch {
	case e == commitConfirmed:
		return committed
	case e == commitCalled && s == committed: // a repeated Commit goes by its own answer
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

// commitSent reports whether a commit request may have been carried out. A transaction that the coordinator does not
// know may then have committed.
func (s state) commitSent() bool { return s == inDoubt || s == committed || s == overruled }

// rollsBack reports whether the coordinator has confirmed a rollback.
func (s state) rollsBack() bool { return s == rolledBack || s == overruled }

// apply changes the state as e demands, and returns the new one.
func (t *Tx) apply(e event) state {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.state = t.state.next(e)
	return t.state
}

// confirm is apply for a decision of the coordinator, whose answer was status.
func (t *Tx) confirm(e event, status protocol.GlobalStatus) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.state = t.state.next(e)
	if e == commitConfirmed || t.state.rollsBack() {
		t.status = status
	}
}

// current returns the state, and the answer that has confirmed it if it is a decision of the coordinator.
func (t *Tx) current() (state, protocol.GlobalStatus) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.state, t.status
}

func (t *Tx) commitSent() bool {
	s, _ := t.current()
	return s.commitSent()
}
