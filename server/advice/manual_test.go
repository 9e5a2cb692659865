package advice

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/storage"
)

func TestWorkByHandNeedsTheWordOfTheService(t *testing.T) {
	failed := protocol.BranchPhaseTwoCommitFailedRetryable.String()
	step := ext.Step{Branch: "2", Name: "charge"}
	for name, c := range map[string]struct {
		kind    protocol.BranchType
		answer  string
		report  ext.Report
		advised bool
	}{
		"idle TCC":                   {protocol.TypeTCC, failed, ext.Report{}, true},
		"TCC with a failed inquiry":  {protocol.TypeTCC, failed, ext.Report{Error: "old"}, false},
		"TCC that may be done":       {protocol.TypeTCC, "no answer in time", ext.Report{}, false},
		"idle saga":                  {protocol.TypeSaga, failed, ext.Report{Step: step}, true},
		"saga with a failed inquiry": {protocol.TypeSaga, failed, ext.Report{Step: step, Error: "old"}, false},
		"step without a branch":      {protocol.TypeSaga, failed, ext.Report{Step: ext.Step{Branch: "9"}}, false},
	} {
		s := &storage.State{
			XID: "127.0.0.1:8091:1", Revision: 2, Branches: []storage.Branch{{ID: 2, Type: c.kind, Status: protocol.BranchRegistered}},
			Global: storage.Global{ID: 1, Status: protocol.StatusCommitFailed, Attempts: -1, Evidence: "branch 2 at 2026-01-02T03:04:05Z: " + c.answer},
		}
		a := Advise(s, 0, func(*storage.Branch) bool { return true }, c.report)
		require.Equal(t, c.advised, a.Actions[len(a.Actions)-1].Work != nil, name)
		require.NotEmpty(t, a.Note, name)
	}
}

// A node or the service may die after an operator has done the work by hand, but before the branch is resolved. A retry
// would then do the work again, so the advice must warn against it.
func TestAWithdrawnOfferWarnsAgainstRetries(t *testing.T) {
	for _, kind := range []protocol.BranchType{protocol.TypeSaga, protocol.TypeTCC} {
		s := &storage.State{
			XID: "127.0.0.1:8091:1", Revision: 2, Branches: []storage.Branch{{ID: 2, Type: kind, Status: protocol.BranchRegistered}},
			Global: storage.Global{ID: 1, Status: protocol.StatusCommitFailed, Attempts: -1, Evidence: "branch 2 at 2026-01-02T03:04:05Z: 503"},
		}
		for _, connected := range []bool{false, true} {
			for _, report := range []ext.Report{{Error: "a node is unreachable"}, {Busy: true}} {
				require.Contains(t, Advise(s, 0, func(*storage.Branch) bool { return connected }, report).Note, alreadyDone)
			}
		}
	}
}
