package outbox

import (
	"container/heap"
	"math"
	"time"
)

// passed has the messages of one topic that the queue has passed as suspects, each the first of its key. An attempt
// costs the same however many there are: those that are sent or fail are dropped only when they are next in line.
type passed struct {
	// untried is in the order in which the messages became the first of their keys.
	untried []*entry
	retries retries
}

// isUntried reports whether e still belongs to passed.untried.
func (f *failures) isUntried(e *entry) bool { return !e.done && f.messages[e.id] == nil }

// add adds a message for the first time, or after it has failed.
func (p *passed) add(e *entry, f *failures) {
	if own := f.messages[e.id]; own != nil {
		heap.Push(&p.retries, failed{e, own})
	} else {
		p.untried = append(p.untried, e)
	}
}

// hasUntried reports whether there are untried messages. Then the list begins and ends with one.
func (p *passed) hasUntried(f *failures) bool {
	for len(p.untried) > 0 && !f.isUntried(p.untried[0]) {
		p.untried = p.untried[1:]
	}
	for len(p.untried) > 0 && !f.isUntried(p.untried[len(p.untried)-1]) {
		p.untried = p.untried[:len(p.untried)-1]
	}
	return len(p.untried) > 0
}

// probe returns the untried message for a topic's nth probe. hasUntried must have reported one.
func (p *passed) probe(place source, n int, f *failures) *entry {
	i := 0
	switch place {
	case newest:
		i = len(p.untried) - 1
	case between: // multiples of the golden ratio spread evenly, however many are taken
		_, fraction := math.Modf(0.5 + float64(n/probePlaces)*math.Phi)
		i = int(fraction * float64(len(p.untried)))
	}
	for !f.isUntried(p.untried[i]) {
		i++
	}
	return p.untried[i]
}

// nextRetry returns the failed message whose pause ends first, or nil.
func (p *passed) nextRetry(f *failures) *failed {
	for len(p.retries) > 0 {
		if r := &p.retries[0]; !r.entry.done && f.messages[r.entry.id] == r.failure {
			return r
		}
		heap.Pop(&p.retries)
	}
	return nil
}

// failed is a message with its failure. It is out of date once the message has another.
type failed struct {
	entry *entry
	*failure
}

func (r failed) due() time.Time { return r.last.Add(pause(r.times)) }

// retries is a heap.
type retries []failed

func (h retries) Len() int           { return len(h) }
func (h retries) Less(i, j int) bool { return h[i].due().Before(h[j].due()) }
func (h retries) Swap(i, j int)      { h[i], h[j] = h[j], h[i] }
func (h *retries) Push(r any)        { *h = append(*h, r.(failed)) }

func (h *retries) Pop() any {
	last := (*h)[len(*h)-1]
	*h = (*h)[:len(*h)-1]
	return last
}
