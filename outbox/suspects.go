package outbox

import (
	"container/heap"
	"math"
	"time"
)

// suspectMessages holds the waiting messages of one failing topic, which the relay
// keeps out of its ordinary batches (see queue.nextBatch). The relay sends them
// singly instead. A retry sends a message that has failed before. A probe sends an
// untried message, one that has not failed yet, to find messages that work. Only the
// first waiting message of each key is included, because later messages must not
// overtake it.
//
// Removal is lazy: an element that is out of date, because its message was sent or has failed, is dropped only when it
// is next in line. This keeps the cost of an attempt independent of the number of messages.
type suspectMessages struct {
	// untried holds the messages that have not failed yet, in the order in which they became the first of their keys.
	untried []*entry
	// retries holds the messages that have failed.
	retries retryHeap
}

// isUntried reports whether e is still waiting and has not failed, so that it still belongs in suspectMessages.untried.
func (f *failureTracker) isUntried(e *entry) bool {
	return !e.done && !e.aside && f.messages[e.id] == nil
}

// add adds a message to untried, or to retries if it has failed. It is called again after each failure.
func (p *suspectMessages) add(e *entry, f *failureTracker) {
	if streak := f.messages[e.id]; streak != nil {
		heap.Push(&p.retries, retryItem{e, streak})
	} else {
		p.untried = append(p.untried, e)
	}
}

// hasUntried reports whether the topic has untried messages. It first drops out-of-date elements from both ends of the
// list, so if it returns true, the first and last elements are untried.
func (p *suspectMessages) hasUntried(f *failureTracker) bool {
	for len(p.untried) > 0 && !f.isUntried(p.untried[0]) {
		p.untried = p.untried[1:]
	}
	for len(p.untried) > 0 && !f.isUntried(p.untried[len(p.untried)-1]) {
		p.untried = p.untried[:len(p.untried)-1]
	}
	return len(p.untried) > 0
}

// probeAt returns the untried message for the topic's nth probe. Probes rotate
// through three places: the oldest message, the newest, and one in between. Call
// probeAt only after hasUntried has returned true.
func (p *suspectMessages) probeAt(place attemptSource, n int, f *failureTracker) *entry {
	i := 0
	switch place {
	case fromNewest:
		i = len(p.untried) - 1
	case fromBetween: // multiples of the golden ratio spread any number of probes evenly
		_, fraction := math.Modf(0.5 + float64(n/probePlaces)*math.Phi)
		i = int(fraction * float64(len(p.untried)))
	}
	// Skip out-of-date elements. The loop ends, because hasUntried has ensured that
	// the last element is untried.
	for !f.isUntried(p.untried[i]) {
		i++
	}
	return p.untried[i]
}

// nextRetry returns the failed message whose backoff ends first, or nil if there is none.
func (p *suspectMessages) nextRetry(f *failureTracker) *retryItem {
	for len(p.retries) > 0 {
		r := &p.retries[0]
		upToDate := !r.entry.done && f.messages[r.entry.id] == r.failureStreak
		if upToDate {
			return r
		}
		heap.Pop(&p.retries)
	}
	return nil
}

// retryItem is an element of the retry heap: a message and its latest failure. The element is out of date once the message
// has failed again.
type retryItem struct {
	entry *entry
	*failureStreak
}

// due returns the time at which the message's backoff ends.
func (r retryItem) due() time.Time { return r.last.Add(backoffAfter(r.count)) }

// retryHeap is a min-heap of failed messages, ordered by the end of their backoff.
type retryHeap []retryItem

func (h retryHeap) Len() int           { return len(h) }
func (h retryHeap) Less(i, j int) bool { return h[i].due().Before(h[j].due()) }
func (h retryHeap) Swap(i, j int)      { h[i], h[j] = h[j], h[i] }
func (h *retryHeap) Push(r any)        { *h = append(*h, r.(retryItem)) }

func (h *retryHeap) Pop() any {
	last := (*h)[len(*h)-1]
	*h = (*h)[:len(*h)-1]
	return last
}
