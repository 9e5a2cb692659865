package txn

import (
	"strconv"

	"github.com/qiao-tx/qiao/storage"
)

// FailingSince returns the time of the first failure of a transaction's phase two, in milliseconds since the Unix
// epoch. It returns 0 if the transaction has not failed, has ended, waits for an operator, or is a saga that is only
// waiting.
func FailingSince(s *storage.State) int64 {
	g := &s.Global
	// Evidence is the stored reason of the last failure. It is empty if nothing has
	// failed, or if a saga is only waiting.
	if g.Evidence == "" || s.Finished() || !InPhaseTwo(g.Status) {
		return 0
	}
	if since, err := strconv.ParseInt(g.Labels.Get(storage.LabelFailing), 10, 64); err == nil {
		return since
	}
	if g.Attempts > 0 { // An earlier release has stored the failures, but not the time of the first.
		return g.BeganAt
	}
	return 0
}

// storeFailure stores the reason why a round of phase two did not finish the transaction. It also stores the time of
// the first failure, so that this time survives a restart and is the same on every node.
func (st *step) storeFailure() {
	g := st.global()
	switch {
	case st.round.evidence == "": // The round has had no failure, because a saga is only waiting.
		g.Labels = g.Labels.Without(storage.LabelFailing)
	case FailingSince(st.state) == 0:
		g.Labels = g.Labels.Replace(storage.LabelFailing, strconv.FormatInt(st.now, 10))
	}
	g.Evidence = st.round.evidence
}
