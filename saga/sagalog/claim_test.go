package sagalog

import (
	"fmt"
	"maps"
	"slices"
	"testing"

	"github.com/stretchr/testify/assert"
	"pgregory.net/rapid"
)

func TestFairSharesCoverAllSagasAndLevelTheLoads(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		loads := map[string]int{}
		for n, load := range rapid.SliceOfN(rapid.IntRange(0, 1000), 1, 8).Draw(t, "loads") {
			loads[fmt.Sprint("node", n)] = load
		}
		sagas := rapid.IntRange(1, 2000).Draw(t, "sagas")
		next, highest := 0, 0
		var after []int
		for _, node := range slices.Sorted(maps.Keys(loads)) {
			from, to := fairShare(loads, node, sagas)
			assert.Equal(t, next, from, "the ranges are adjacent")
			next = to
			after = append(after, loads[node]+to-from)
			if to > from {
				highest = max(highest, loads[node]+to-from)
			}
		}
		assert.Equal(t, sagas, next)
		assert.Less(t, highest-slices.Min(after), len(loads)+1, "shares are rounded up, so only the last nodes get a little less")
	})
}
