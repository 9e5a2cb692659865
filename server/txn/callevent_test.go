package txn

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/storage"
)

// withEvents is like withBranches, but a word may also be a call event such as "failed:1.", a trail such as "~t~0a.",
// or the unmarked request key "key".
func withEvents(words string) *storage.State {
	s := withBranches(words)
	for i, word := range strings.Fields(words) {
		b := &s.Branches[i]
		switch key, _, _ := strings.Cut(word, "/"); {
		case strings.Contains(key, ":"):
			b.Status = protocol.BranchPhaseOneRDONLY
			b.ResourceID = ClaimPrefix + ext.CallEventService
			b.RequestKey = ClaimPrefix + key
		case key == "key" || strings.HasPrefix(key, "~t~"):
			b.RequestKey = key
		}
	}
	return s
}

func TestUnverifiedOrphans(t *testing.T) {
	for _, c := range []struct {
		name, branches string
		periods        ext.Periods
		orphans        []int64
	}{
		{"nobody has given up", "~t~0a. java", "", nil},
		{"a retry", "~t~0a. abandoned:0a. ~t~0b.", "", []int64{1}},
		{"a write after the time-out, behind the handler", "abandoned:0a. ~t~0a.0c.", "", []int64{2}},
		{"a handler behind a facade", "2~1.0a. 3~1.0b. abandoned-work:1.0a.", "u", []int64{1}},
		{"an abandoned handler without work", "~t~0a./locks ~t~0a./failed abandoned:0a.", "", nil},
		{"a failed call", "java ~t~0a.", "f", []int64{1, 2}},
		{"other branches", "java/failed java/read 2~1. key", "f", nil},
		{"between successes", "java checkpoint:1 java checkpoint:2 java", "ufu", []int64{3}},
		{"a delayed checkpoint", "checkpoint:2 checkpoint:1 java", "ffu", nil},
		{"a period that is not listed", "checkpoint:1 java", "f", nil},
		{"no call has failed", "java", "v", nil},
		{"a handler's call has", "java checkpoint:1 java failed:2.1.", "vv", []int64{3}},
		{"beside a success", "java failed:2.1.", "u", nil},
		{"under an initiator without periods", "java failed:2.1.", "", nil},
	} {
		var orphans []int64
		if m := findUnverifiedOrphans(withEvents(c.branches), c.periods, ""); m != nil {
			orphans = m.Offenders
		}
		assert.Equal(t, c.orphans, orphans, c.name)
	}
}

func TestUnverifiedOrphansAreRefusedOnlyOnRequest(t *testing.T) {
	for commit, want := range map[Commit]ext.HazardKind{
		{}:              ext.HazardOrphan,
		{Checked: true}: ext.HazardOrphan,
		{Checked: true, RollbackOnFailedCalls: true}: ext.HazardRefused,
	} {
		s := withEvents("~t~0a. abandoned:0a.")
		s.XID = testXID
		s.Revision = 1
		s.Global.Status = protocol.StatusBegin
		s.Global.TimeoutMillis = 60_000
		_, effects, err := Machine{}.Step(*s, 0, commit)
		require.NoError(t, err)
		var reported ext.HazardKind
		var decided protocol.GlobalStatus
		for _, e := range effects {
			switch e := e.(type) {
			case Hazard:
				reported = e.Kind
			case Decided:
				decided = e.Status
			}
		}
		assert.Equal(t, want, reported, "%+v", commit)
		assert.Equal(t, want == ext.HazardRefused, decided == protocol.StatusRollbacking, "%+v", commit)
	}
}

// After a facade's retry, both runs of the handler have marks, and the receipt's comparison alone refuses the commit.
// So this mismatch must not count as unverified.
func TestAbandonedWorkWithAMarkNeedsNoRequest(t *testing.T) {
	require.False(t, findUnverifiedOrphans(withEvents("2~1.0a. abandoned:1.0a. 3~1.0b."), "u", "").Unverified)
}

// A call event that arrives after the decision is reported only if the transaction has committed and the handler has a
// branch.
func TestAnEventAfterTheDecision(t *testing.T) {
	for _, outcome := range []protocol.GlobalStatus{protocol.StatusCommitted, protocol.StatusRollbacked} {
		for _, kind := range []ext.CallEventKind{ext.Abandoned, ext.AbandonedWork} {
			c := ext.CallEvent{Kind: kind, Path: "0a."}.Claim()
			e := &Register{Claim: true, Type: protocol.TypeXA, ResourceID: ClaimPrefix + ext.CallEventService, RequestKey: ClaimPrefix + c.RequestKey}
			_, effects, err := Machine{}.Step(storage.State{XID: testXID, Outcome: outcome}, 0, e)
			require.NoError(t, err)
			h, _ := effects[0].(Hazard)
			assert.Equal(t, outcome == protocol.StatusCommitted && kind == ext.AbandonedWork, h.Kind == ext.HazardOrphan, "%s after %s", kind, outcome)
		}
	}
}
