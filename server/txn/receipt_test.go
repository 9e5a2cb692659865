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

// withBranches returns transaction 1 with one branch for each word. A word has the form "scope~path", optionally
// followed by "/failed", "/read" or "/locks".
func withBranches(words string) *storage.State {
	s := &storage.State{Global: storage.Global{ID: 1}}
	for i, word := range strings.Fields(words) {
		mark, state, _ := strings.Cut(word, "/")
		b := storage.Branch{ID: int64(i + 1), Type: protocol.TypeXA, ClientID: "stock:10.0.0.9:5000", ResourceID: "postgres://me:secret@db/stock"}
		if mark != "java" {
			b.RequestKey = "key~q~" + mark
		}
		b.Status = map[string]protocol.BranchStatus{
			"": protocol.BranchRegistered, "failed": protocol.BranchPhaseOneFailed, "read": protocol.BranchPhaseOneRDONLY,
		}[state]
		if state == "locks" {
			b.Type = protocol.TypeAT
			b.Status = protocol.BranchRegistered
			b.ApplicationData = ext.LocksOnlyData
		}
		s.Branches = append(s.Branches, b)
	}
	return s
}

func TestCompare(t *testing.T) {
	const orphan, lost = ext.HazardOrphan, ext.HazardLostBranch
	for _, c := range []struct {
		name, branches, receipt string
		want                    ext.HazardKind
	}{
		{"nothing", "", "1", ""},
		{"all listed", "1~ 2~1. 1~", "1 1:2 2:1", ""},
		{"unmarked", "java", "1", ""},
		{"repeated call", "2~1. 3~1.", "1 3:1", orphan},
		{"unlisted without work", "2~1./failed 3~2./read 4~3./locks", "1", ""},
		{"work after a failed branch", "2~1./failed 2~1.", "1", orphan},
		{"branches without work count", "1~/failed 1~/read", "1 1:2", ""},
		{"more than counted", "1~ 1~ 2~1.", "1 1:1 2:0 3:0", ""},
		{"fewer than counted", "1~ java", "1 1:2", lost},
		{"another scope does not make up for it", "1~ 1~", "1 1:1 2:1", lost},
		{"at and below an unverified path", "2~1. 3~1.4.2.", "1 ?1.", ""},
		{"above it", "2~1.", "1 ?1.1.", orphan},
		{"beside it", "2~11.", "1 ?1.", orphan},
		{"lost below it", "2~1.", "1 ?1. 2:2", lost},
		{"folded", "1~ 2~1. 2~1. 3~2. 4~3.", "1 ?3. 1:1 +2:5", ""},
		{"folded with those that read", "2~1. 2~1. 3~2./read", "1 +2:5", ""},
		{"folded without those that failed", "2~1. 2~1. 3~2./failed", "1 +1:2", ""},
		{"folded with some of those without work", "2~1. 3~2./locks 5~3./locks 9~4./read", "1 +3:e", ""},
		{"folded below an unverified path", "2~1. 3~2.", "1 ?1. +2:5", ""},
		{"folded with some of those below it", "2~1. 3~2. 9~1.1.", "1 ?1. +2:5", ""},
		{"one below it does not hide an orphan", "2~1. 3~2.", "1 ?1. +1:2", orphan},
		{"one without work does not hide an orphan", "2~1. 3~2./locks", "1 +1:3", orphan},
		{"one more than folded", "2~1. 3~2.", "1 +1:2", orphan},
		{"another than folded", "3~1.", "1 +1:2", orphan},
		{"fewer than folded", "2~1.", "1 +2:5", lost},
		{"a sum of nothing", "", "1 +0:5", orphan},
		{"unreadable", "1~", "1 1:1 !", orphan},
		{"of another transaction", "1~", "2 1:1", orphan},
	} {
		r, _ := ext.ParseReceipt(c.receipt)
		var got ext.HazardKind
		if m := compareReceipt(withBranches(c.branches), &r, ""); m != nil {
			got = m.Kind
		}
		assert.Equal(t, c.want, got, c.name)
	}
}

func TestSearchForASubsetIsBounded(t *testing.T) {
	ids := make([]uint64, 300)
	for i := range ids {
		ids[i] = uint64(i + 1)
	}
	require.True(t, hasSubset(ids[:16], 8, 100), "the last eight")
	require.True(t, hasSubset(ids, 298, 298*299/2), "all but the last two")
	require.False(t, hasSubset(ids, 150, 1))
}

func TestCompareNamesTheOrphan(t *testing.T) {
	cause := compareReceipt(withBranches("java 2~1. 3~1."), &ext.Receipt{Transaction: 1}, "").Cause
	require.Regexp(t, `XA branch 2 of stock:.*db/stock .*: 2`, cause)
	require.NotContains(t, cause, "secret")
}

func TestCompareOfFewScopesDoesNotAllocate(t *testing.T) {
	s := withBranches(strings.Repeat("java 1~ 2~1. 3~2.1. ", 100))
	r, _ := ext.ParseReceipt("1 ?2. 1:1 2:1")
	require.Nil(t, compareReceipt(s, &r, ""))
	require.Zero(t, testing.AllocsPerRun(10, func() { compareReceipt(s, &r, "") }))
}
