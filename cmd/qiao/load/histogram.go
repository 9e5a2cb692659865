package load

import (
	"math/bits"
	"sync"
	"time"
)

// histogram counts durations in buckets whose width is under 1 % of their
// value, from 1 µs to over an hour.
type histogram struct {
	buckets [(64 - subBits) << subBits]uint32
	total   uint64
}

// Each power of two is divided into 1<<subBits buckets.
const subBits = 7

// bucketOf returns the bucket for a duration in microseconds. Each value below 256
// has its own bucket. Larger values are grouped by their leading subBits+1 bits:
// shift is the number of low bits that are dropped, and each further dropped bit
// moves on by 128 buckets. For example, 256 and 257 share bucket 256, and 512 to 515
// share bucket 384.
func bucketOf(us uint64) int {
	shift := max(0, bits.Len64(us)-subBits-1)
	return shift<<subBits + int(us>>shift)
}

// valueOf returns the midpoint of a bucket, in microseconds. It inverts bucketOf.
func valueOf(bucket int) float64 {
	if bucket < 2<<subBits {
		return float64(bucket)
	}
	shift := bucket>>subBits - 1
	low := uint64(bucket-shift<<subBits) << shift
	return float64(low) + float64(uint64(1)<<shift)/2
}

func (h *histogram) add(d time.Duration) {
	h.buckets[bucketOf(uint64(max(0, d.Microseconds())))]++
	h.total++
}

func (h *histogram) merge(other *histogram) {
	for i, n := range other.buckets {
		h.buckets[i] += n
	}
	h.total += other.total
}

// quantileMS returns the q-quantile in milliseconds, or 0 if the histogram is empty.
func (h *histogram) quantileMS(q float64) float64 {
	rank := uint64(q * float64(h.total))
	var seen uint64
	for i, n := range h.buckets {
		seen += uint64(n)
		if seen > rank {
			return valueOf(i) / 1000
		}
	}
	return 0
}

// latencies collects the latencies of all callers. current covers the current progress interval, and earlier covers all
// intervals before it.
type latencies struct {
	mu               sync.Mutex
	earlier, current histogram
}

func (l *latencies) add(d time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.current.add(d)
}

// endInterval returns the latencies recorded since the previous call, and starts a new interval.
func (l *latencies) endInterval() *histogram {
	l.mu.Lock()
	defer l.mu.Unlock()
	recent := l.current
	l.earlier.merge(&recent)
	l.current = histogram{}
	return &recent
}

// total returns the latencies of the whole run.
func (l *latencies) total() *histogram {
	l.endInterval()
	return &l.earlier
}
