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
		machine, firstState, isState := strings.Cut(b.ResourceID, "#")
		if b.Type != protocol.TypeSaga || !isState {
			continue
		}
		alreadyListed := slices.ContainsFunc(sagas, func(s operator.Saga) bool { return s.Machine == machine })
		if alreadyListed {
			continue
		}

		saga := operator.Saga{Machine: machine, States: []operator.SagaState{{Name: firstState, Next: []string{}}}}
		if outline, ok := protocol.ParseSagaOutline(b.ApplicationData); ok {
			saga.Complete = true
			saga.States = statesOf(&outline)
		}
		saga.States = markStates(saga, state.Branches[i:])
		if i > 0 && nestedSagaFinished(sagas, machine, state.Branches[i-1].ResourceID) {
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
func nestedSagaFinished(enclosing []operator.Saga, machine, previousResource string) bool {
	passed := false
	for _, saga := range enclosing {
		for _, s := range saga.States {
			if s.Name == machine {
				return s.Standing == operator.SagaPassed
			}
			if saga.Machine+"#"+s.Name == previousResource && s.Standing == operator.SagaPassed {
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
	previous := -1
	for i := range branches {
		machine, stateName, _ := strings.Cut(branches[i].ResourceID, "#")
		if branches[i].Type != protocol.TypeSaga || machine != saga.Machine {
			continue
		}
		current := slices.IndexFunc(states, func(s operator.SagaState) bool { return s.Name == stateName })
		if current < 0 {
			current = len(states)
			states = append(states, operator.SagaState{Name: stateName, Next: []string{}})
		}
		if previous >= 0 {
			isNewTransition := !saga.Complete && previous != current && !slices.Contains(states[previous].Next, stateName)
			if isNewTransition {
				states[previous].Next = append(states[previous].Next, stateName)
			}
			if states[previous].Standing == operator.SagaHere {
				states[previous].Standing = operator.SagaPassed
			}
		}
		states[current].Runs++
		states[current].Standing = stateStatus(&branches[i])
		previous = current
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
