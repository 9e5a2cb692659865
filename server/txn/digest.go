package txn

import (
	"slices"

	"github.com/qiao-tx/qiao/protocol"
)

// roundSummary summarizes the responses to one round of phase-two requests. It is computed once for an Answers event,
// and the conditions and actions of the transition table read it.
type digest struct {
	// done lists the ids of the branches that have completed phase two in this round.
	done []int64
	// failedPermanently is true if a branch has failed in a way that a retry cannot cure.
	hopeless bool
	// needsRetry is true if a phase-two request must be retried.
	failed bool
	// remaining is the number of branches that remain after this round.
	rest int
	// remainingSync is the number of remaining branches that commit synchronously.
	sync int
	// sagaStatus is the status with which a saga's application has responded.
	saga protocol.BranchStatus
	// sagaDone is true if the saga has committed or rolled back as requested.
	sagaDone bool
	// evidence is the text to store in storage.Global.Evidence. It is empty if nothing has failed, or if a saga is only
	// waiting.
	evidence string
}

// digestAnswers summarizes the responses in e.
func digestAnswers(st *step, e *Answers) digest {
	d := digest{saga: protocol.BranchUnknown, done: make([]int64, 0, len(e.Answers))}
	var problems []Problem
	saga := IsSaga(st.s)
	answers := e.Answers
	if saga { // The response applies to the whole saga, even if the request named one step.
		answers = slices.Clone(answers)
		for i := range answers {
			answers[i].BranchID = sagaBranchID
		}
	}

	for _, a := range answers {
		verdict := st.verdict(e.Rollback, a.Status)
		if saga {
			d.saga = a.Status
		} else if b := st.s.Branch(a.BranchID); b == nil || slices.Contains(d.done, a.BranchID) {
			continue // a duplicate response
		} else if nothingToDo(b) {
			// The branch has no work, according to a report that arrived while the request was in flight.
			verdict = branchDone
		}
		switch verdict {
		case branchDone:
			if saga {
				d.sagaDone = true
			} else {
				d.done = append(d.done, a.BranchID)
			}
			continue
		case branchHopeless:
			d.hopeless = true
		case branchAgain:
			d.failed = true
		}
		problems = append(problems, st.problemOf(a, verdict))
	}

	d.count(st)
	waits := slices.ContainsFunc(answers, func(a Answer) bool { return a.SagaWaits })
	if d.hopeless || (d.failed && !waits) {
		d.evidence = st.evidence(problems, answers)
	}
	return d
}

// countRemaining sets d.remaining and d.remainingSync from the branches that are not in d.done.
func (d *digest) count(st *step) {
	d.rest = len(st.s.Branches) - len(d.done)
	for i := range st.s.Branches {
		if b := &st.s.Branches[i]; !isAsynchronous(b) {
			d.sync++
		}
	}
	for _, id := range d.done {
		if !isAsynchronous(st.s.Branch(id)) {
			d.sync--
		}
	}
}

// verdict classifies the response to a phase-two request: the branch is done, has failed permanently, or needs a retry.
type verdict uint8

const (
	branchDone verdict = iota
	branchHopeless
	branchAgain
)

// verdict classifies the status s of a response to a phase-two request. A status that does not fit the request, such as
// "committed" for a rollback, is treated as no response, so the request is retried.
//
// An XA branch that its database does not know (XAER_NOTA) may still appear. It is retried until the grace period after
// the transaction's deadline has passed, and then counts as done.
func (st *step) verdict(rollback bool, s protocol.BranchStatus) verdict {
	done := protocol.BranchPhaseTwoCommitted
	unretryable := protocol.BranchPhaseTwoCommitFailedUnretryable
	notFound := protocol.BranchPhaseTwoCommitFailedXAERNOTARetryable
	if rollback {
		done = protocol.BranchPhaseTwoRollbacked
		unretryable = protocol.BranchPhaseTwoRollbackFailedUnretryable
		notFound = protocol.BranchPhaseTwoRollbackFailedXAERNOTARetryable
	}

	switch s {
	case done:
		return branchDone
	case unretryable:
		return branchHopeless
	case notFound:
		grace := max(st.NotFoundGraceMillis, st.s.Global.Timeout())
		if st.now > st.s.Global.Deadline()+grace {
			return branchDone
		}
	}
	return branchAgain
}
