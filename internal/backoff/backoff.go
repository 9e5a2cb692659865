// Package backoff computes the delays of exponential back-off. It has no clock, so the pure packages can use it.
package backoff

import "time"

// Delay returns how long to wait after attempt n, counted from 0: first, doubled n times, and at most limit.
func Delay(n int, first, limit time.Duration) time.Duration {
	if n = max(n, 0); first > limit>>n {
		return limit
	}
	return first << n
}
