package coordinator

import (
	"math/bits"
	"sync/atomic"
	"time"
)

// Times is a histogram of durations. Bucket i counts the durations that are below TimesBound(i) and in no earlier
// bucket. The last bucket counts all longer durations.
type Times [18]uint64

// firstBucketBound is the upper bound of the first bucket. The bound doubles with each bucket.
const firstBucketBound = 100 * time.Microsecond

// TimesBound returns the exclusive upper bound of bucket i of Times.
func TimesBound(i int) time.Duration { return firstBucketBound << i }

// Plus returns the sum of t and the counts of an earlier period.
func (t Times) Plus(earlier Times) Times {
	for i, n := range earlier {
		t[i] += n
	}
	return t
}

// histogram collects Times. It is safe for concurrent use.
type histogram struct {
	counts [len(Times{})]atomic.Uint64
	sum    atomic.Int64 // nanoseconds
}

func (t *histogram) add(d time.Duration) {
	d = max(d, 0) // negative if the clock was set back
	// The bounds double, so the bucket is the number of bits in d/firstBucketBound.
	bucket := min(bits.Len64(uint64(d/firstBucketBound)), len(t.counts)-1)
	t.counts[bucket].Add(1)
	t.sum.Add(int64(d))
}

func (t *histogram) snapshot() (times Times, sum time.Duration) {
	for i := range t.counts {
		times[i] = t.counts[i].Load()
	}
	return times, time.Duration(t.sum.Load())
}
