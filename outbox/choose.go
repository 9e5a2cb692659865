package outbox

import "time"

// entry is a message that waits, as the relay's first look shows it.
type entry struct {
	id   int64
	key  string
	xid  string
	size int64
}

// failure is what the relay remembers of a message that it could not send.
type failure struct {
	// times counts failures in a row, until when the message rests.
	times int
	until time.Time
	// sent is how many messages the relay had sent at the last failure: only if the
	// broker has taken others since, is it the message's fault.
	sent int
}

// maxBytes bounds the bodies of one call of Send, if it has several messages.
const maxBytes = 4 << 20

// choose picks the messages for one call of Send. Fresh are those that may leave now and have
// not failed, in their order, but at most width. Due is the failed one whose pause ended first,
// or 0: it goes alone, so that no other has to be repeated with it. Open are the global
// transactions that have not ended. A message that is not in fresh holds up those behind it
// with the same key.
func choose(entries []entry, open map[string]bool, failed map[int64]*failure, now time.Time, width int) (fresh []int64, due int64) {
	held := map[string]bool{}
	var bytes int64
	for _, e := range entries {
		if e.key != "" && held[e.key] {
			continue
		}
		f := failed[e.id]
		switch {
		case open[e.xid]:
			held[e.key] = true
		case f != nil:
			held[e.key] = true
			if !now.Before(f.until) && (due == 0 || f.until.Before(failed[due].until)) {
				due = e.id
			}
		case len(fresh) == width || len(fresh) > 0 && bytes+e.size > maxBytes:
			return fresh, due
		default:
			fresh = append(fresh, e.id)
			bytes += e.size
		}
	}
	return fresh, due
}

// The pauses after failures.
const (
	firstPause   = 100 * time.Millisecond
	longestPause = 30 * time.Second
)

// pause grows with the failures in a row.
func pause(failures int) time.Duration {
	if failures > 10 {
		return longestPause
	}
	return min(firstPause<<max(failures-1, 0), longestPause)
}
