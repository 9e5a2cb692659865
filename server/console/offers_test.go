package console_test

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/server/advice"
	"github.com/qiao-tx/qiao/storage"
)

// consequences returns, as a JSON array, the sentences that describe the actions that the coordinator offers.
func consequences(t *testing.T) string {
	t.Helper()
	statuses := []protocol.GlobalStatus{
		protocol.StatusBegin, protocol.StatusCommitRetrying, protocol.StatusRollbackRetrying, protocol.StatusCommitFailed, protocol.StatusRollbackFailed,
		protocol.StatusStopCommitOrCommitRetry, protocol.StatusStopRollbackOrRollbackRetry,
	}
	seen := map[string]bool{}
	reports := []ext.Report{
		{Busy: true}, {Error: "why"}, {Step: ext.Step{Branch: "2", Nested: true}}, {Step: ext.Step{Branch: "2", Undo: true}},
	}
	add := func(s *storage.State) {
		for _, connected := range []bool{false, true} {
			for _, report := range reports {
				given := advice.Advise(s, 0, func(*storage.Branch) bool { return connected }, report)
				said, _, _ := strings.Cut(given.Note, "\n")
				for _, offer := range given.Actions {
					said += " " + offer.Consequence
				}
				for sentence := range strings.SplitAfterSeq(said, ". ") {
					seen[strings.TrimSpace(sentence)] = true
				}
			}
		}
	}
	for _, status := range statuses {
		for _, kind := range []protocol.BranchType{protocol.TypeAT, protocol.TypeXA, protocol.TypeTCC} {
			for answer, data := range map[string]string{"": "", protocol.BranchPhaseTwoRollbackFailedUnretryable.String() + " ": `{"useTCCFence":true}`} {
				add(&storage.State{
					XID: "127.0.0.1:8091:1", Revision: 2,
					Global:   storage.Global{ID: 1, Status: status, Evidence: fmt.Sprintf("branch %d at 2026-01-02T03:04:05Z: %sit failed", 2, answer)},
					Branches: []storage.Branch{{ID: 2, Type: kind, Status: protocol.BranchRegistered, ResourceID: "db", ApplicationData: data}},
				})
			}
		}
		add(&storage.State{
			XID: "127.0.0.1:8091:1", Revision: 2,
			Global:   storage.Global{ID: 1, Status: status, Evidence: "branch 2 at 2026-01-02T03:04:05Z: no answer"},
			Branches: []storage.Branch{{ID: 2, Type: protocol.TypeTCC, Status: protocol.BranchRegistered, ClientID: protocol.HTTPClientID("shop")}},
		})
		for _, step := range []protocol.BranchStatus{protocol.BranchPhaseOneFailed, protocol.BranchPhaseTwoRollbackFailedRetryable} {
			add(&storage.State{
				XID: "127.0.0.1:8091:1", Revision: 2, Global: storage.Global{ID: 1, Status: status},
				Branches: []storage.Branch{{ID: 2, Type: protocol.TypeSaga, Status: step, ResourceID: "order#Pay"}},
			})
		}
	}
	add(&storage.State{
		XID: "127.0.0.1:8091:1", Revision: 2,
		Global: storage.Global{ID: 1, Status: protocol.StatusRollbackFailed, Evidence: "branch 2 at 2026-01-02T03:04:05Z: " +
			protocol.BranchPhaseTwoRollbackFailedUnretryable.String() + " dirty\n\t" + `qiao-rows-v1 {"rows":[{}],"undone":true}`},
		Branches: []storage.Branch{{ID: 2, Type: protocol.TypeAT, Status: protocol.BranchRegistered, ResourceID: "db"}},
	})
	delete(seen, "")
	text, err := json.Marshal(slices.Collect(maps.Keys(seen)))
	require.NoError(t, err)
	return string(text)
}
