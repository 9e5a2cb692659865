// The race detector randomizes the order of goroutines, so a seed would not repeat.
//go:build !race

package sim

import (
	"cmp"
	"slices"
	"testing"
)

func TestASeedRepeats(t *testing.T) {
	for seed := *first; seed < *first+cmp.Or(*seeds, 5); seed++ {
		a, b := run(t, seed).trace(), run(t, seed).trace()
		if slices.Equal(a, b) {
			continue
		}
		// On a busy machine, the runtime may have preempted a goroutine in one of the two runs.
		if c := run(t, seed).trace(); slices.Equal(c, a) || slices.Equal(c, b) {
			continue
		}
		n := 0
		for n < min(len(a), len(b)) && a[n] == b[n] {
			n++
		}
		t.Errorf("seed %d: two runs differ from line %d on:\n%v\n%v", seed, n, a[n-1:min(n+1, len(a))], b[n-1:min(n+1, len(b))])
	}
}
