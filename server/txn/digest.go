package txn

import (
	"slices"

	"github.com/qiao-tx/qiao/protocol"
)

// digest is what the answers of a round amount to.
type digest struct {
	// done are branches that need no more phase-two requests.
	done []int64
	// hopeless: a branch will never do as requested; failed: a phase-two request has to be sent again.
	hopeless, failed bool
	// rest counts the branches that are left, sync those of them that are
	// synchronous.
	rest, sync int
	// saga is what the application that drives a saga answered; sagaDone that
	// it did as it was told.
	saga     protocol.BranchStatus
	sagaDone bool
	evidence string
}

func digestAnswers(st *step, e *Answers) digest {
	d := digest{saga: protocol.BranchUnknown, done: make([]int64, 0, len(e.Answers))}
	var problems []Problem
	saga, answers := IsSaga(st.s), e.Answers
	if saga { // whichever step its order was about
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
			continue // answered before
		} else if nothingToDo(b) {
			verdict = branchDone // as was reported after the order had left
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
	if d.failed && !waits || d.hopeless {
		d.evidence = st.evidence(problems, answers)
	}
	return d
}

// count finds out what is left after the branches that are done.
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

type verdict uint8

const (
	branchDone verdict = iota
	branchHopeless
	branchAgain
)

// verdict judges one answer to a phase-two request. A status that is no answer to that request counts as none: the
// request is sent again.
func (st *step) verdict(rollback bool, s protocol.BranchStatus) verdict {
	switch {
	case !rollback && s == protocol.BranchPhaseTwoCommitted,
		rollback && s == protocol.BranchPhaseTwoRollbacked:
		return branchDone
	case !rollback && s == protocol.BranchPhaseTwoCommitFailedUnretryable,
		rollback && s == protocol.BranchPhaseTwoRollbackFailedUnretryable:
		return branchHopeless
	case !rollback && s == protocol.BranchPhaseTwoCommitFailedXAERNOTARetryable,
		rollback && s == protocol.BranchPhaseTwoRollbackFailedXAERNOTARetryable:
		if st.now > st.s.Global.Deadline()+max(st.NotFoundGraceMillis, st.s.Global.Timeout()) {
			return branchDone
		}
	}
	return branchAgain
}
