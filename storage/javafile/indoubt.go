package javafile

import (
	"github.com/qiao-tx/qiao/protocol"
)

// Before 2.0, Java writes no record for three state changes: the decision to commit a transaction with only AT
// branches, the start of retries of a commit or rollback, and the timeout (see GlobalSession.asyncCommit and
// queueToRetryCommit). After a restart, Java itself considers such a transaction open, and rolls it back. This file
// infers the real state from the other records:
//
//   - If an open transaction has lost a branch, or another transaction has locked its rows, it must have been decided.
//     A rollback would have left a record, unless the timeout caused it. So if the deadline had not passed, the
//     decision was to commit.
//   - If the deadline had passed, the decision may have been either. The transaction is parked, that is, left for an
//     operator.
//   - Without any such sign, the transaction is imported as open. If it has an AT branch, it may still have been
//     committed, so the report counts it as doubtful.

// recordedSinceSeata2 reports whether s is a status that only Seata 2.0 and later write a record for.
func recordedSinceSeata2(s protocol.GlobalStatus) bool {
	switch s {
	case protocol.StatusAsyncCommitting, protocol.StatusCommitRetrying, protocol.StatusRollbackRetrying,
		protocol.StatusTimeoutRollbacking, protocol.StatusTimeoutRollbackRetrying:
		return true
	}
	return s >= protocol.StatusDeleting
}

// These texts are stored as the evidence of a parked transaction, the reason that
// its operator is shown.
const (
	evidenceUnknownDecision = "a Java coordinator had decided this transaction and begun to carry the decision out, but its file store does not say " +
		"whether it was a commit, or a rollback after the time-out; check the databases of its branches, and finish the transaction there by hand"
	evidenceMayBeCommitted = "a Java coordinator's file store has this transaction as open, although it may have " +
		"been committed; the import left it to an operator, as requested; check with the application, and finish the transaction by hand"
)

// resolveOpen applies the rules above to each transaction whose recorded status is Begin. lastWrite is the files'
// latest modification time, in milliseconds since the Unix epoch.
func (p *replay) resolveOpen(lastWrite int64, parkDoubtful bool, report *Report) {
	for x, s := range p.live {
		if s.global.status != protocol.StatusBegin {
			continue
		}
		// A branch that was removed while the transaction was open normally shows a
		// decision. But in a version that records every decision, it shows only that
		// an operator has deleted the branch in Java's console.
		if s.lostBranchWhileOpen && !p.recordsAllDecisions {
			s.decided = true
		}
		switch {
		case s.decided && len(s.branches) == 0:
			p.endTransaction(x) // With no branches left, the decision does not matter.
		case s.decided && s.deadline() > lastWrite:
			s.commit()
			report.InferredCommits++
		case s.decided:
			s.park(evidenceUnknownDecision)
			report.Parked++
		case !p.recordsAllDecisions && s.hasBranchOfType(protocol.TypeAT):
			report.Doubtful++
			if parkDoubtful {
				s.park(evidenceMayBeCommitted)
			}
		}
	}
}

func (s *session) deadline() int64 { return s.global.beganAt + int64(s.global.timeoutMillis) }

func (s *session) hasBranchOfType(kind protocol.BranchType) bool {
	for i := range s.branches {
		if s.branches[i].Type == kind {
			return true
		}
	}
	return false
}

// commit marks the transaction as decided to commit, and releases its row locks.
func (s *session) commit() {
	s.global.status = protocol.StatusAsyncCommitting
	for i := range s.branches {
		s.branches[i].Locked = false
		if s.branches[i].Type != protocol.TypeAT {
			s.global.status = protocol.StatusCommitting
		}
	}
}

// park marks the transaction as failed, so that it keeps its row locks and waits for an operator.
func (s *session) park(why string) {
	s.global.status = protocol.StatusRollbackFailed
	s.evidence = why
}
