package coordinator

import (
	"math/bits"
	"sync/atomic"
	"time"
)

// Times counts durations by their size: the element i those below TimesBound(i), the last one
// all others.
type Times [18]uint64

// shortestTime is the bound of the first element; each further one is twice as long.
const shortestTime = 100 * time.Microsecond

// TimesBound is the duration below which the element i of Times counts.
func TimesBound(i int) time.Duration { return shortestTime << i }

// Plus adds the counts of an earlier period.
func (t Times) Plus(earlier Times) Times {
	for i, n := range earlier {
		t[i] += n
	}
	return t
}

// histogram fills Times.
type histogram struct {
	counts [len(Times{})]atomic.Uint64
	sum    atomic.Int64 // nanoseconds
}

func (t *histogram) add(d time.Duration) {
	d = max(d, 0) // a clock was set back
	t.counts[min(bits.Len64(uint64(d/shortestTime)), len(t.counts)-1)].Add(1)
	t.sum.Add(int64(d))
}

func (t *histogram) now() (times Times, sum time.Duration) {
	for i := range t.counts {
		times[i] = t.counts[i].Load()
	}
	return times, time.Duration(t.sum.Load())
}
