package coordinator

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestTimesAreCountedBelowTheirBounds(t *testing.T) {
	var of histogram
	for _, d := range []time.Duration{-time.Second, 0, 99 * time.Microsecond, 100 * time.Microsecond, 399 * time.Microsecond, 400 * time.Microsecond, time.Hour} {
		of.add(d)
	}
	times, sum := of.snapshot()
	require.Equal(t, Times{0: 3, 1: 1, 2: 1, 3: 1, 17: 1}, times)
	require.Equal(t, time.Hour+998*time.Microsecond, sum)
	require.Equal(t, uint64(6), times.Plus(times)[0])
	require.Equal(t, 200*time.Microsecond, TimesBound(1))
}
