package api

import (
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/server/operator"
	"github.com/qiao-tx/qiao/server/txn"
	"github.com/qiao-tx/qiao/storage"
)

// sagasOf reconstructs the progress of a saga from its transaction's branches. Each run of a state is registered as a
// branch with the resource id "machine#state". The result has an entry for the saga's state machine and for each nested
// machine, in the order in which they started.
//
// The first branch of a machine may carry an outline, which lists all states and transitions. Without an outline, only
// the states that have run are known.
func sagasOf(state *storage.State) (sagas []operator.Saga) {
	for i := range state.Branches {
		b := &state.Branches[i]
		name, first, isState := strings.Cut(b.ResourceID, "#")
		if b.Type != protocol.TypeSaga || !isState {
			continue
		}
		alreadyListed := slices.ContainsFunc(sagas, func(s operator.Saga) bool { return s.Machine == name })
		if alreadyListed {
			continue
		}

		saga := operator.Saga{Machine: name, States: []operator.SagaState{{Name: first, Next: []string{}}}}
		if outline, ok := protocol.ParseSagaOutline(b.ApplicationData); ok {
			saga.Complete = true
			saga.States = statesOf(&outline)
		}
		saga.States = markStates(saga, state.Branches[i:])
		if i > 0 && over(sagas, name, state.Branches[i-1].ResourceID) {
			markPassed(saga.States)
		}
		sagas = append(sagas, saga)
	}
	return sagas
}

// markPassed marks the current state as passed. It is used when the saga is known to have moved on from the state that
// started last.
func markPassed(states []operator.SagaState) {
	for i := range states {
		if states[i].Standing == operator.SagaHere {
			states[i].Standing = operator.SagaPassed
		}
	}
}

// nestedSagaFinished reports whether the nested machine has finished, which is the case when an enclosing saga has
// passed the state that ran it. In a saga written in code, that state has the same name as the nested machine.
// Otherwise it is the state that started just before the nested machine, whose resource id is previousResource.
func over(around []operator.Saga, name, before string) bool {
	passed := false
	for _, saga := range around {
		for _, s := range saga.States {
			if s.Name == name {
				return s.Standing == operator.SagaPassed
			}
			if saga.Machine+"#"+s.Name == before && s.Standing == operator.SagaPassed {
				passed = true
			}
		}
	}
	return passed
}

// statesOf lists the states of an outline, except for compensation states.
func statesOf(o *protocol.SagaOutline) (states []operator.SagaState) {
	for i, name := range o.States {
		if slices.Contains(o.Undo, i) {
			continue
		}
		s := operator.SagaState{Name: name, Next: []string{}}
		for _, next := range o.Next[i] {
			s.Next = append(s.Next, o.States[next])
		}
		if o.Undo[i] >= 0 {
			s.Undo = o.States[o.Undo[i]]
		}
		states = append(states, s)
	}
	return states
}

// markStates returns the saga's states with their run counts and statuses, which it derives from the branches. Each
// branch is one run of a state. If the machine's outline is unknown, the states and transitions are inferred from the
// sequence of runs.
func markStates(saga operator.Saga, branches []storage.Branch) []operator.SagaState {
	states := saga.States
	last := -1
	for i := range branches {
		name, ran, _ := strings.Cut(branches[i].ResourceID, "#")
		if branches[i].Type != protocol.TypeSaga || name != saga.Machine {
			continue
		}
		at := slices.IndexFunc(states, func(s operator.SagaState) bool { return s.Name == ran })
		if at < 0 {
			at = len(states)
			states = append(states, operator.SagaState{Name: ran, Next: []string{}})
		}
		if last >= 0 {
			isNewTransition := !saga.Complete && last != at && !slices.Contains(states[last].Next, ran)
			if isNewTransition {
				states[last].Next = append(states[last].Next, ran)
			}
			if states[last].Standing == operator.SagaHere {
				states[last].Standing = operator.SagaPassed
			}
		}
		states[at].Runs++
		states[at].Standing = stateStatus(&branches[i])
		last = at
	}
	return states
}

// stateStatus returns the status of the run of a state that branch b represents. Saga engines report failures and
// compensations, but usually not successes. A run without a reported result therefore counts as current, until
// markStates sees a later run.
func stateStatus(b *storage.Branch) operator.SagaStanding {
	switch b.Status {
	case protocol.BranchPhaseTwoRollbacked:
		return operator.SagaUndone
	case protocol.BranchPhaseTwoRollbackFailedRetryable, protocol.BranchPhaseTwoRollbackFailedUnretryable:
		if txn.StepHadFailed(b) {
			return operator.SagaInDoubt
		}
		return operator.SagaUndoFails
	case protocol.BranchPhaseOneFailed, protocol.BranchPhaseTwoCommitFailedRetryable, protocol.BranchPhaseTwoCommitFailedUnretryable:
		return operator.SagaFailed
	case protocol.BranchPhaseTwoCommitted:
		return operator.SagaPassed
	}
	return operator.SagaHere
}
