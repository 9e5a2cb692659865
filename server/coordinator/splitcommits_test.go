package coordinator

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"

	"github.com/qiao-tx/qiao/storage"
)

func TestACommitFracturesOnlyQueriesThatSpanItsBranches(t *testing.T) {
	for name, c := range map[string]struct {
		branches, tables string
		fractured        bool
	}{
		"one branch":              {"a:1,2;b:1", "a b", false},
		"two rows":                {"a:1 a:2", "a", true},
		"read row comes last":     {"a:2 a:1", "a", true},
		"other rows":              {"a:2 a:3", "a", false},
		"table outside the query": {"a:1,2 b:1", "a", false},
		"joined table":            {"a:1 b:1", "a b", true},
		"too many to record":      {"b:1 c:" + strings.Repeat("1,", releasesPerGeneration) + "1", "a", true},
	} {
		now := time.Unix(0, 0)
		clock := func() time.Time { return now }
		var splits splitCommits
		splits.init(now)
		var s storage.State
		for lockKey := range strings.FieldsSeq(c.branches) {
			s.Branches = append(s.Branches, storage.Branch{LockKey: lockKey})
		}
		now = now.Add(time.Minute)
		splits.noteCommit(&s, clock)
		assert.Equal(t, c.fractured, splits.wholeFor([]uint64{rowHash("a", "1")}, strings.Fields(c.tables), clock) < time.Minute, name)
	}
}

func TestForgottenCommitsCannotClearASnapshot(t *testing.T) {
	var splits splitCommits
	splits.init(time.Unix(10, 0))
	assert.False(t, splits.completeSince(time.Unix(5, 0)), "the snapshot is older than the coordinator")
	assert.True(t, splits.completeSince(time.Unix(15, 0)))

	splits.noteBranch(1, &storage.Branch{LockKey: "a:" + strings.Repeat("1,", releasesPerGeneration) + "1"}, time.Unix(20, 0))
	assert.False(t, splits.completeSince(time.Unix(15, 0)), "the ring has lost a change")
	assert.True(t, splits.completeSince(time.Unix(25, 0)))
}
