package txn

import (
	"fmt"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/storage"
)

// These properties hold for any sequence of events. Step finds a transition, and its Batch applies to the state. A
// decision never changes (I1). Locks are released only as I4 allows. A transaction ends only when it is decided and has
// no work left.
func TestEverySequenceOfEvents(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		m := Machine{Parallel: rapid.Bool().Draw(t, "parallel")}.WithDefaults()
		saga := rapid.IntRange(0, 5).Draw(t, "saga") == 0
		state := storage.State{XID: testXID}
		var stepper Stepper
		now, nextID := int64(0), int64(1)
		for range rapid.IntRange(1, 40).Draw(t, "events") {
			now += rapid.SampledFrom([]int64{0, 1, 500, 5_000, 70_000, -300}).Draw(t, "passes")
			e := anyEvent(t, saga, &nextID)
			made, err := stepper.Step(&m, &state, now, e)
			require.NoError(t, err)
			batch := made.Batch
			effects := made.Effects
			next := state
			if batch != nil {
				next, err = state.Apply(batch)
				require.NoError(t, err)
			}
			require.Equal(t, next, *made.Next)
			if rapid.Bool().Draw(t, "reset") {
				effects = slices.Clone(effects)
				stepper.Reset()
			}
			checkStep(t, saga, &state, &next, batch, e)
			checkEffects(t, m.Parallel, &next, effects)
			state = next
		}
	})
}

func anyEvent(t *rapid.T, saga bool, nextID *int64) Event {
	branch := func() int64 { return rapid.Int64Range(1, *nextID+1).Draw(t, "branch") }
	switch rapid.SampledFrom([]kind{
		onBegin, onRegister, onRegister, onRegister, onReport, onCommit, onRollback, onSagaReport,
		onAnswers, onAnswers, onAnswers, onAnswers, onTick, onTick, onOperate, onOperate,
	}).Draw(t, "event") {
	case onBegin:
		name := "order"
		if saga {
			name = sagaNamePrefix + "order"
		}
		return &Begin{XID: testXID, ID: 1, Name: name, TimeoutMillis: rapid.SampledFrom([]int32{0, 1_000, 60_000}).Draw(t, "timeout")}
	case onRegister:
		*nextID++
		types := []protocol.BranchType{protocol.TypeAT, protocol.TypeAT, protocol.TypeTCC, protocol.TypeXA, protocol.TypeSagaAnnotation, 99}
		if saga {
			types = []protocol.BranchType{protocol.TypeSaga}
		}
		return &Register{
			ID: *nextID, Type: rapid.SampledFrom(types).Draw(t, "type"), ResourceID: rapid.SampledFrom([]string{"db", "db", "queue"}).Draw(t, "resource"),
			LockKey:    rapid.SampledFrom([]string{"", "a:1", "a:1,2", "nonsense"}).Draw(t, "locks"),
			RequestKey: rapid.SampledFrom([]string{"", "", "k1", "k2"}).Draw(t, "key"),
		}
	case onReport:
		return Report{BranchID: branch(), Status: anyBranchStatus(t), ApplicationData: rapid.SampledFrom([]string{"", "{}"}).Draw(t, "data"), Shares: rapid.Bool().Draw(t, "shares")}
	case onCommit:
		return Commit{}
	case onRollback:
		return Rollback{}
	case onSagaReport:
		return SagaReport{Status: protocol.GlobalStatus(rapid.Int8Range(-1, 21).Draw(t, "reported"))}
	case onAnswers:
		e := &Answers{Rollback: rapid.Bool().Draw(t, "rollback")}
		for range rapid.IntRange(1, 3).Draw(t, "answers") {
			id := branch()
			if saga {
				id = sagaBranchID
			}
			e.Answers = append(e.Answers, Answer{BranchID: id, Status: anyBranchStatus(t)})
		}
		return e
	case onOperate:
		return Operate{
			Ask: Ask(rapid.IntRange(1, 5).Draw(t, "ask")), Branch: branch(), Reachable: rapid.Bool().Draw(t, "reachable"),
			Seen: rapid.SampledFrom([]uint64{0, 0, 7}).Draw(t, "seen"),
			Record: func(d Deed) []storage.Note {
				return []storage.Note{{Value: d.Before.String() + " to " + d.After.String()}}
			},
		}
	}
	return Tick{Forced: rapid.Bool().Draw(t, "forced")}
}

func anyBranchStatus(t *rapid.T) protocol.BranchStatus {
	return protocol.BranchStatus(rapid.SampledFrom([]int8{0, 1, 2, 3, 5, 5, 5, 6, 7, 8, 8, 8, 9, 10, 11, 12, 13, 14, 99, -1}).Draw(t, "status"))
}

// decisionOf returns the decision that a state shows: "undecided", "commit" or "rollback".
func decisionOf(s *storage.State) string {
	status := Status(s)
	switch {
	case !s.Exists() || status == protocol.StatusBegin:
		return "undecided"
	case phaseOfStatus(status) == committing, status == protocol.StatusCommitted, status == protocol.StatusCommitFailed,
		status == protocol.StatusStopCommitOrCommitRetry:
		return "commit"
	default:
		return "rollback"
	}
}

func checkStep(t *rapid.T, saga bool, before, after *storage.State, b *storage.Batch, e Event) {
	story := fmt.Sprintf("%T in %s", e, Status(before))
	if before.Finished() || phaseOf(before) == absent && e.kind() != onBegin {
		require.Nil(t, b, story)
		return
	}
	was, is := decisionOf(before), decisionOf(after)
	if was != "undecided" && !saga {
		require.Equal(t, was, is, story)
	}
	if op, operated := e.(Operate); operated {
		checkOperation(t, before, after, b, op, story)
	} else if IsStopped(before) && !saga && e.kind() == onAnswers { // These respond to requests that were in flight at the stop.
		require.True(t, after.Finished() || IsStopped(after) && after.Global.DueAt == 0, story)
	} else if phaseOf(before) == parked && !saga && e.kind() != onReport {
		require.Nil(t, b, story)
	}
	for i := range before.Branches {
		checkBranch(t, before, after, &before.Branches[i], e, saga, story)
	}
	if len(after.Branches) > len(before.Branches) && !saga {
		require.Equal(t, "undecided", is, story)
	}
	if after.Finished() {
		require.NotEqual(t, "undecided", is, story)
	}
}

// checkBranch checks that a step removes a branch, or releases its locks, only if that is allowed.
func checkBranch(t *rapid.T, before, after *storage.State, old *storage.Branch, e Event, saga bool, story string) {
	decision := decisionOf(after)
	now := after.Branch(old.ID)
	if now != nil && decision == "commit" && !saga {
		require.False(t, now.Locked, "%s: commit is decided, branch %d keeps its locks", story, old.ID)
	}
	if now != nil && decision != "commit" {
		require.Equal(t, old.Locked, now.Locked, "%s: branch %d lost its locks", story, old.ID)
	}
	if now == nil && !saga {
		final := old.Type == protocol.TypeSagaAnnotation && decisionOf(before) == "undecided" && decision == "commit"
		require.True(t, final || nothingToDo(old) || completedPhaseTwo(e, old.ID, decision == "rollback", before) || resolvedByOperator(e, old, decision),
			"%s: branch %d is forgotten", story, old.ID)
	}
}

// checkOperation checks the effect of an operator's action. Every change must have an audit record. The only decision
// that an operator can make is to roll back an undecided transaction, or a saga that is going forward.
func checkOperation(t *rapid.T, before, after *storage.State, b *storage.Batch, e Operate, story string) {
	if b == nil {
		return
	}
	require.Len(t, b.Notes, 1, "%s: no record", story)
	require.Equal(t, Status(before).String()+" to "+Status(after).String(), b.Notes[0].Value)
	require.True(t, e.Seen == 0 || e.Seen == Version(before), "%s: the transaction had moved on", story)
	undoes := IsSaga(before) && decisionOf(before) == "commit"
	require.Equal(t, e.Ask == AskRollback, decisionOf(before) == "undecided" || undoes && e.Ask == AskRollback, story)
	if e.Ask == AskStop {
		require.True(t, IsStopped(after) && after.Global.DueAt == 0, story)
		require.Equal(t, Attempts(before), Attempts(after), story)
	} else if e.Ask == AskResolve && IsSaga(before) && IsStopped(before) {
		require.True(t, IsStopped(after), "%s: retries go on before the saga has accepted the resolution", story)
	} else {
		require.False(t, IsStopped(after) && !after.Finished(), story)
	}
}

// resolvedByOperator reports whether the event says that an operator has repaired the branch, and no late phase-two
// request can undo the repair.
func resolvedByOperator(e Event, b *storage.Branch, way string) bool {
	op, _ := e.(Operate)
	return op.Ask == AskResolve && op.Branch == b.ID && b.Type != protocol.TypeXA &&
		(b.Type == protocol.TypeAT && way == "commit" || b.Type != protocol.TypeAT && !op.Reachable)
}

// completedPhaseTwo reports whether the event says that the branch has carried out its phase-two request.
func completedPhaseTwo(e Event, id int64, rollback bool, s *storage.State) bool {
	answers, ok := e.(*Answers)
	if !ok || answers.Rollback != rollback {
		return false
	}
	for _, a := range answers.Answers {
		switch a.Status {
		case protocol.BranchPhaseTwoCommitted, protocol.BranchPhaseTwoRollbacked:
			if a.BranchID == id {
				return true
			}
		case protocol.BranchPhaseTwoCommitFailedXAERNOTARetryable, protocol.BranchPhaseTwoRollbackFailedXAERNOTARetryable:
			if a.BranchID == id && s.Branch(id) != nil {
				return true // The transcript xaer_nota.txt tests the grace period.
			}
		}
	}
	return false
}

// checkEffects checks that phase-two requests go to existing branches, and match the decision. A round of a rollback
// may include only the last branch, or the last branch of each resource.
func checkEffects(t *rapid.T, parallel bool, after *storage.State, effects []Effect) {
	for _, e := range effects {
		s, ok := e.(Send)
		if !ok {
			continue
		}
		require.NotEmpty(t, s.Orders)
		require.Equal(t, s.Rollback, decisionOf(after) == "rollback")
		// The request that resolves a step of a stopped saga needs no due time, because the operator sees its failure.
		resolves := IsSaga(after) && IsStopped(after) && s.Orders[0].BranchID != sagaBranchID
		require.True(t, after.Global.DueAt != 0 || resolves, "nobody would look again")
		for _, o := range s.Orders {
			require.True(t, o.BranchID == sagaBranchID || after.Branch(o.BranchID) != nil)
		}
		if n := len(after.Branches); s.Rollback && n > 0 && !IsSaga(after) {
			require.Equal(t, after.Branches[n-1].ID, s.Orders[0].BranchID)
			resources := make(map[string]bool)
			for _, o := range s.Orders {
				require.False(t, resources[o.ResourceID], "two branches of a resource at once")
				resources[o.ResourceID] = true
			}
			require.True(t, parallel || len(s.Orders) == 1)
		}
	}
}
