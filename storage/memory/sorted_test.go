package memory

import (
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestASortedSetAgreesWithASliceAndMovesFewNumbers(t *testing.T) {
	const numbers = 10 * maxRun
	random := rand.New(rand.NewPCG(1, 2))
	var set sortedSet
	var model []int64
	toggle := func(n int64) {
		i, there := slices.BinarySearch(model, n)
		next, more := set.ceiling(n)
		require.Equal(t, i < len(model), more)
		if more {
			require.Equal(t, model[i], next)
		}
		if there {
			set.remove(n)
			model = slices.Delete(model, i, i+1)
		} else {
			set.add(n)
			model = slices.Insert(model, i, n)
		}
	}
	for range 4 * numbers {
		toggle(random.Int64N(numbers))
	}
	require.Equal(t, model, slices.Collect(set.all()))
	for _, run := range set.runs {
		require.LessOrEqual(t, len(run), maxRun)
	}
	for len(model) > 0 {
		toggle(model[random.IntN(len(model))])
	}
	require.Len(t, set.runs, 1)
	toggle(7)
	require.Equal(t, model, slices.Collect(set.all()))
}
