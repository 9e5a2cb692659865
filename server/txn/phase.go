package txn

import (
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/storage"
)

// phase is a group of statuses that share the same rows of the transition table. It is unrelated to phase one and phase
// two of a branch.
//
// A transaction is absent if the store does not know it, parked if it waits for an operator, and finished if only its
// tombstone remains.
type phase uint8

const (
	absent phase = iota
	undecided
	committing
	rollingBack
	parked
	finished
)

var phaseNames = [...]string{"absent", "undecided", "committing", "rolling back", "waiting for an operator", "finished"}

func (p phase) String() string { return phaseNames[p] }

// statusesByPhase lists the statuses of each phase. An absent or finished transaction has no stored status.
//
// Committed, Rollbacked and TimeoutRollbacked are treated as unfinished. A Java coordinator on a shared store writes
// them just before it deletes a transaction. It may have crashed between the two writes, or a branch may have
// registered after it last read the branches.
var statusesByPhase = map[phase][]protocol.GlobalStatus{
	undecided: {protocol.StatusBegin},
	committing: {
		protocol.StatusAsyncCommitting, protocol.StatusCommitting, protocol.StatusCommitRetrying, protocol.StatusCommitted,
	},
	rollingBack: {
		protocol.StatusRollbacking, protocol.StatusRollbackRetrying,
		protocol.StatusTimeoutRollbacking, protocol.StatusTimeoutRollbackRetrying,
		protocol.StatusRollbacked, protocol.StatusTimeoutRollbacked,
	},
	parked: {protocol.StatusCommitFailed, protocol.StatusRollbackFailed, protocol.StatusTimeoutRollbackFailed},
}

// phaseByStatus maps a status, as a byte, to its phase. A status that is not in statusesByPhase was written by another
// program. It maps to parked, so that the coordinator leaves the transaction alone.
var phaseByStatus = indexPhases()

func indexPhases() (index [256]phase) {
	for i := range index {
		index[i] = parked
	}
	for p, statuses := range statusesByPhase {
		for _, s := range statuses {
			index[byte(s)] = p
		}
	}
	return index
}

func phaseOfStatus(s protocol.GlobalStatus) phase { return phaseByStatus[byte(s)] }

func phaseOf(s *storage.State) phase {
	switch {
	case s.Finished():
		return finished
	case !s.Exists():
		return absent
	}
	return phaseOfStatus(s.Global.Status)
}

// InPhaseTwo reports whether a decided transaction has phase-two requests to send, now or later.
func InPhaseTwo(status protocol.GlobalStatus) bool {
	p := phaseOfStatus(status)
	return p == committing || p == rollingBack
}

// Committing reports whether a transaction with this status commits, or has committed.
func Committing(status protocol.GlobalStatus) bool { return phaseOfStatus(status) == committing }

// Unawaited reports whether no client is waiting for the transaction's remaining steps. That is the case in an
// asynchronous commit: the decision has released all locks, and the caller already has its reply.
func Unawaited(s *storage.State) bool {
	return !s.Finished() && s.Global.Status == protocol.StatusAsyncCommitting
}

// Lingers reports whether a transaction is still undecided after half of its timeout. It returns false for a saga,
// which may have good reason to wait, for example for a person. Only the saga's application can judge that.
func Lingers(s *storage.State, now int64) bool {
	return phaseOf(s) == undecided && !IsSaga(s) && 2*(now-s.Global.BeganAt) > s.Global.Timeout()
}

// Parked reports whether a transaction waits for an operator.
func Parked(s *storage.State) bool { return phaseOf(s) == parked }

// retryingStatus returns the status that follows s after a failed round of phase two.
func retryingStatus(s protocol.GlobalStatus) protocol.GlobalStatus {
	switch s {
	case protocol.StatusCommitting, protocol.StatusCommitted:
		return protocol.StatusCommitRetrying
	case protocol.StatusRollbacking, protocol.StatusRollbacked:
		return protocol.StatusRollbackRetrying
	case protocol.StatusTimeoutRollbacking, protocol.StatusTimeoutRollbacked:
		return protocol.StatusTimeoutRollbackRetrying
	}
	return s
}

// timedOut reports whether s is the status of a rollback that the timeout has caused.
func timedOut(s protocol.GlobalStatus) bool {
	return s == protocol.StatusTimeoutRollbacking || s == protocol.StatusTimeoutRollbackRetrying ||
		s == protocol.StatusTimeoutRollbacked
}

// outcomeOf returns the final status of a transaction with status s if its phase two succeeds.
func outcomeOf(s protocol.GlobalStatus) protocol.GlobalStatus {
	switch {
	case phaseOfStatus(s) == committing:
		return protocol.StatusCommitted
	case timedOut(s):
		return protocol.StatusTimeoutRollbacked
	default:
		return protocol.StatusRollbacked
	}
}

// failureOf returns the …Failed status of a transaction with status s if its phase two cannot continue.
func failureOf(s protocol.GlobalStatus) protocol.GlobalStatus {
	switch {
	case phaseOfStatus(s) == committing:
		return protocol.StatusCommitFailed
	case timedOut(s):
		return protocol.StatusTimeoutRollbackFailed
	default:
		return protocol.StatusRollbackFailed
	}
}

// RollingBack reports whether a rollback is in progress or being retried. It returns false for a rollback that has
// failed permanently and waits for an operator.
func RollingBack(status protocol.GlobalStatus) bool {
	return phaseOfStatus(status) == rollingBack
}
