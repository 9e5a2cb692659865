package txn

import (
	"slices"

	"github.com/qiao-tx/qiao/protocol"
)

// roundSummary summarizes the responses to one round of phase-two requests. It is computed once for an Answers event,
// and the conditions and actions of the transition table read it.
type roundSummary struct {
	// done lists the ids of the branches that have completed phase two in this round.
	done []int64
	// failedPermanently is true if a branch has failed in a way that a retry cannot cure.
	failedPermanently bool
	// needsRetry is true if a phase-two request must be retried.
	needsRetry bool
	// remaining is the number of branches that remain after this round.
	remaining int
	// remainingSync is the number of remaining branches that commit synchronously.
	remainingSync int
	// sagaStatus is the status with which a saga's application has responded.
	sagaStatus protocol.BranchStatus
	// sagaDone is true if the saga has committed or rolled back as requested.
	sagaDone bool
	// evidence is the text to store in storage.Global.Evidence. It is empty if nothing has failed, or if a saga is only
	// waiting.
	evidence string
}

// summarizeRound summarizes the responses in e.
func summarizeRound(st *step, e *Answers) roundSummary {
	summary := roundSummary{sagaStatus: protocol.BranchUnknown, done: make([]int64, 0, len(e.Answers))}
	var problems []Problem
	isSaga := IsSaga(st.state)
	answers := e.Answers
	if isSaga { // The response applies to the whole saga, even if the request named one step.
		answers = slices.Clone(answers)
		for i := range answers {
			answers[i].BranchID = sagaBranchID
		}
	}

	for _, a := range answers {
		verdict := st.verdict(e.Rollback, a.Status)
		if isSaga {
			summary.sagaStatus = a.Status
		} else if b := st.state.Branch(a.BranchID); b == nil || slices.Contains(summary.done, a.BranchID) {
			continue // a duplicate response
		} else if nothingToDo(b) {
			// The branch has no work, according to a report that arrived while the request was in flight.
			verdict = branchDone
		}
		switch verdict {
		case branchDone:
			if isSaga {
				summary.sagaDone = true
			} else {
				summary.done = append(summary.done, a.BranchID)
			}
			continue
		case branchFailedPermanently:
			summary.failedPermanently = true
		case branchNeedsRetry:
			summary.needsRetry = true
		}
		problems = append(problems, st.problemOf(a, verdict))
	}

	summary.countRemaining(st)
	sagaWaits := slices.ContainsFunc(answers, func(a Answer) bool { return a.SagaWaits })
	if summary.failedPermanently || (summary.needsRetry && !sagaWaits) {
		summary.evidence = st.evidence(problems, answers)
	}
	return summary
}

// countRemaining sets d.remaining and d.remainingSync from the branches that are not in d.done.
func (d *roundSummary) countRemaining(st *step) {
	d.remaining = len(st.state.Branches) - len(d.done)
	for i := range st.state.Branches {
		if b := &st.state.Branches[i]; !isAsynchronous(b) {
			d.remainingSync++
		}
	}
	for _, id := range d.done {
		if !isAsynchronous(st.state.Branch(id)) {
			d.remainingSync--
		}
	}
}

// verdict classifies the response to a phase-two request: the branch is done, has failed permanently, or needs a retry.
type verdict uint8

const (
	branchDone verdict = iota
	branchFailedPermanently
	branchNeedsRetry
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
		return branchFailedPermanently
	case notFound:
		grace := max(st.NotFoundGraceMillis, st.state.Global.Timeout())
		if st.now > st.state.Global.Deadline()+grace {
			return branchDone
		}
	}
	return branchNeedsRetry
}
