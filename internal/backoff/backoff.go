// Package backoff computes the delays of exponential backoff. It does not read the clock, so deterministic packages
// such as the coordinator's state machine can use it.
package backoff

import "time"

// Delay returns how long to wait after attempt n, counted from 0. The delay is first, doubled n times and capped at
// limit. For example, first = 1s and limit = 5s give 1s, 2s, 4s, 5s, 5s and so on.
func Delay(n int, first, limit time.Duration) time.Duration {
	n = max(n, 0)
	if first > limit>>n { // the same as first<<n > limit, but cannot overflow
		return limit
	}
	return first << n
}
