package txn

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/storage"
)

func TestABranchIsLostOnlyIfNobodyElseWasAsked(t *testing.T) {
	m := Machine{}.WithDefaults()
	var (
		s    *storage.State
		now  int64
		lost []int64
	)
	step := func(e Event) (sent Send) {
		now++
		next, err := new(Stepper).Step(&m, s, now, e)
		require.NoError(t, err)
		s = next.Next
		for _, effect := range next.Effects {
			switch effect := effect.(type) {
			case Send:
				sent = effect
			case Lost:
				lost = append(lost, effect.BranchID)
			}
		}
		return sent
	}
	commit := func() Send {
		s = new(storage.State)
		lost = nil
		step(&Begin{XID: "x", ID: 9})
		step(&Register{ID: 1, Type: protocol.TypeXA, ResourceID: "orders"})
		step(&Register{ID: 2, Type: protocol.TypeAT, ResourceID: "stock"})
		return step(Commit{})
	}
	answer := func(to Send, reason string) Send {
		a := Answer{BranchID: to.Orders[0].BranchID, Status: protocol.BranchPhaseTwoCommitted, Reason: reason}
		return step(&Answers{First: to.First, Answers: []Answer{a}})
	}
	repeat := func() Send {
		now = s.Global.DueAt
		return step(Tick{})
	}

	answer(answer(commit(), ext.Missing), ext.Missing)
	require.Equal(t, []int64{1, 2}, lost)

	second := answer(commit(), "")
	require.True(t, s.Global.Labels.MayHaveResource("orders"), "its branch is gone, and the history needs it")
	require.False(t, s.Global.Labels.MayHaveResource("points"))
	answer(second, "")
	require.Empty(t, lost)

	commit()
	answer(repeat(), ext.Missing)
	require.Empty(t, lost, "the first request may have been carried out")

	slow := commit()
	repeat()
	answer(slow, ext.Missing)
	require.Empty(t, lost, "the repetition may have overtaken it")
}
