package storage

import (
	"fmt"
	"slices"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/qiao-tx/qiao/protocol"
)

// drawStep draws a random batch for s whose parts refer to branches 1 to 4. Most parts refer to existing branches,
// because a test only reaches interesting states if most batches are valid.
func drawStep(t *rapid.T, s State) *Batch {
	anyID := rapid.SliceOfN(rapid.Int64Range(1, 4), 0, 2)
	b := &Batch{XID: "a:1:9", Revision: s.Revision}
	for _, add := range anyID.Draw(t, "add") {
		b.Add = append(b.Add, Branch{ID: add, Locked: rapid.Bool().Draw(t, "locked")})
	}
	known := anyID
	if branches := slices.Concat(s.Branches, b.Add); len(branches) > 0 && rapid.IntRange(0, 9).Draw(t, "wrong") > 0 {
		var ids []int64
		for i := range branches {
			ids = append(ids, branches[i].ID)
		}
		known = rapid.SliceOfNDistinct(rapid.SampledFrom(ids), 0, 1, rapid.ID[int64])
	}
	for _, change := range known.Draw(t, "change") {
		data := rapid.SampledFrom([]string{"", "x"}).Draw(t, "data")
		b.Change = append(b.Change, BranchChange{ID: change, Status: protocol.BranchPhaseOneDone, ApplicationData: &data})
	}
	b.Unlock = known.Draw(t, "unlock")
	b.UnlockAll = rapid.IntRange(0, 4).Draw(t, "unlock all") == 0
	b.Remove = known.Draw(t, "remove")
	if s.Revision == 0 || rapid.Bool().Draw(t, "has global") {
		b.Global = &Global{ID: 9, Status: protocol.StatusBegin, DueAt: rapid.Int64Range(0, 9).Draw(t, "due")}
	}
	if rapid.IntRange(0, 9).Draw(t, "finish") == 0 {
		b.Finish = &Tombstone{Outcome: protocol.StatusCommitted}
	}
	return b
}

// Readers share a State while further batches are applied. So Apply must not modify its receiver, including the backing
// arrays of its slices.
func TestApplyLeavesItsReceiverAlone(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		var history, copies []State
		var s State
		for range rapid.IntRange(1, 8).Draw(t, "steps") {
			// With spare capacity, a careless append would write into the shared array.
			s.Branches = slices.Grow(s.Branches, 4)
			history = append(history, s)
			copied := s
			copied.Branches = slices.Clone(s.Branches[:cap(s.Branches)])
			copies = append(copies, copied)
			next, err := s.Apply(drawStep(t, s))
			if err != nil {
				require.ErrorIs(t, err, ErrInvalidBatch)
				continue
			}
			require.Equal(t, s.Revision+1, next.Revision)
			s = next
			if s.Finished() {
				break
			}
		}
		for i := range history {
			history[i].Branches = history[i].Branches[:cap(history[i].Branches)]
			require.Equal(t, copies[i], history[i])
		}
	})
}

// The coordinator uses Then to merge the Batches of waiting events. The merged Batch must have the same effect as both
// Batches in turn.
func TestThenIsBothBatchesInTurn(t *testing.T) {
	s, err := State{}.Apply(&Batch{XID: "a:1:9", Global: &Global{ID: 9}, Add: []Branch{{ID: 1, Locked: true}, {ID: 2, Locked: true}}})
	require.NoError(t, err)
	// Try all pairs, because few random pairs are valid.
	compared := 0
	for _, b := range everyStep(s, 1) {
		middle, err := s.Apply(b)
		require.NoError(t, err)
		if middle.Finished() {
			continue
		}
		// The second batch refers to the same branch, to another branch, or to the branch that the first batch adds.
		for _, next := range slices.Concat(everyStep(middle, 1), everyStep(middle, 2), everyStep(middle, 11)) {
			want, err := middle.Apply(next)
			if err != nil || reorders(b, next) {
				continue
			}
			got, err := s.Apply(b.Then(next))
			require.NoError(t, err)
			got.Revision = want.Revision
			require.Equal(t, want, got, "%+v, then %+v", b, next)
			compared++
		}
	}
	require.Greater(t, compared, 5000)
}

// everyStep returns one batch for s for each combination of parts. The batches change, unlock or remove branch id, and
// add branch id+10.
func everyStep(s State, id int64) []*Batch {
	data := fmt.Sprint(s.Revision)
	steps := []*Batch{{XID: s.XID, Revision: s.Revision}}
	for _, set := range []func(*Batch){
		func(b *Batch) { b.Global = &Global{ID: 9, DueAt: int64(s.Revision)} },
		func(b *Batch) { b.Add = []Branch{{ID: id + 10, Locked: true}} },
		func(b *Batch) {
			b.Change = []BranchChange{{ID: id, Status: protocol.BranchPhaseOneDone, ApplicationData: &data}}
		},
		func(b *Batch) { b.Unlock = []int64{id} },
		func(b *Batch) { b.UnlockAll = true },
		func(b *Batch) { b.Remove = []int64{id} },
		func(b *Batch) { b.Finish = &Tombstone{Outcome: protocol.StatusCommitted} },
	} {
		for _, without := range steps {
			with := *without
			set(&with)
			steps = append(steps, &with)
		}
	}
	return steps
}

// reorders reports whether merging b and next could change the order in which their parts take effect. That is the case
// if b unlocks or removes branches, and next adds a branch.
func reorders(b, next *Batch) bool {
	return len(next.Add) > 0 && (b.UnlockAll || len(b.Unlock)+len(b.Remove) > 0)
}

func TestApplyRefuses(t *testing.T) {
	begun, err := State{}.Apply(&Batch{XID: "a:1:9", Global: &Global{ID: 9}, Add: []Branch{{ID: 1}}})
	require.NoError(t, err)
	finished, err := begun.Apply(&Batch{XID: "a:1:9", Revision: 1, Finish: &Tombstone{Outcome: protocol.StatusCommitted}})
	require.NoError(t, err)
	for name, c := range map[string]struct {
		state State
		batch Batch
		want  error
	}{
		"an old revision":         {begun, Batch{XID: "a:1:9"}, ErrMoved},
		"a future revision":       {begun, Batch{XID: "a:1:9", Revision: 2}, ErrMoved},
		"a finished transaction":  {finished, Batch{XID: "a:1:9", Revision: 2}, ErrMoved},
		"another transaction":     {begun, Batch{XID: "a:1:8", Revision: 1}, ErrInvalidBatch},
		"no global record":        {State{}, Batch{XID: "a:1:9"}, ErrInvalidBatch},
		"a branch twice":          {begun, Batch{XID: "a:1:9", Revision: 1, Add: []Branch{{ID: 1}}}, ErrInvalidBatch},
		"two new equal branches":  {begun, Batch{XID: "a:1:9", Revision: 1, Add: []Branch{{ID: 2}, {ID: 2}}}, ErrInvalidBatch},
		"changing what is not":    {begun, Batch{XID: "a:1:9", Revision: 1, Change: []BranchChange{{ID: 3}}}, ErrInvalidBatch},
		"unlocking what is not":   {begun, Batch{XID: "a:1:9", Revision: 1, Unlock: []int64{3}}, ErrInvalidBatch},
		"removing what is not":    {begun, Batch{XID: "a:1:9", Revision: 1, Remove: []int64{3}}, ErrInvalidBatch},
		"finishing as UnKnown":    {begun, Batch{XID: "a:1:9", Revision: 1, Finish: &Tombstone{}}, ErrInvalidBatch},
		"a change after a remove": {begun, Batch{XID: "a:1:9", Revision: 1, Remove: []int64{1, 1}}, ErrInvalidBatch},
	} {
		t.Run(name, func(t *testing.T) {
			after, err := c.state.Apply(&c.batch)
			require.ErrorIs(t, err, c.want)
			assert.Equal(t, c.state, after)
		})
	}
}
