package outbox

import (
	"time"

	"github.com/qiao-tx/qiao/internal/backoff"
)

// failures is what a relay remembers of failed calls of Send. It decides when to retry.
type failures struct {
	messages map[int64]*failure
	topics   map[string]*failure
	broker   failure
	// sent counts the messages that the broker has accepted.
	sent int
}

// failure is a series of failures without a success in between.
type failure struct {
	times int
	last  time.Time
	// sent is failures.sent at the last failure, and isolated whether it had grown since the one before. Only then is
	// the message or topic to blame, and not the broker.
	sent     int
	isolated bool
	// yield is when others have had nine times as long as the last call kept them waiting.
	yield time.Time
}

// suspects reports whether e or its topic has failed. It is then sent alone, so that no other is repeated with it.
func (f *failures) suspects(e *entry) bool {
	return f.messages[e.id] != nil || f.topics[e.topic] != nil
}

// add records a failed call. If it had several messages, nobody knows which is to blame.
func (f *failures) add(batch []*entry, now time.Time, took time.Duration) {
	after := func(old *failure) *failure {
		if old == nil {
			old = &failure{sent: f.sent}
		}
		return &failure{times: old.times + 1, last: now, sent: f.sent, isolated: f.sent > old.sent,
			yield: now.Add(min(9*took, longestPause))}
	}
	f.broker = *after(&f.broker)
	if len(batch) > 1 {
		return
	}
	e := batch[0]
	if topic := f.topics[e.topic]; f.messages[e.id] == nil {
		f.topics[e.topic] = after(topic)
	} else if topic != nil {
		// A failed retry says little about the topic's untried messages, so it does not restart their pause.
		f.topics[e.topic] = after(topic)
		f.topics[e.topic].last = topic.last
	}
	f.messages[e.id] = after(f.messages[e.id])
}

// accepted records a successful call. Only a single message can have been a suspect.
func (f *failures) accepted(batch []*entry) {
	f.broker, f.sent = failure{}, f.sent+len(batch)
	delete(f.messages, batch[0].id)
	delete(f.topics, batch[0].topic)
}

// retain forgets all messages and topics but those of entries, and returns the ids of the forgotten messages.
func (f *failures) retain(entries []entry) (gone []int64) {
	messages, topics := map[int64]*failure{}, map[string]*failure{}
	for _, e := range entries {
		if m := f.messages[e.id]; m != nil {
			messages[e.id] = m
		}
		if t := f.topics[e.topic]; t != nil {
			topics[e.topic] = t
		}
	}
	for id := range f.messages {
		if messages[id] == nil {
			gone = append(gone, id)
		}
	}
	f.messages, f.topics = messages, topics
	return gone
}

// due returns the suspect to send now: an untried one if possible, and the one that has waited longest. If none is
// due, it returns how long to wait.
func (f *failures) due(suspects []*entry, now time.Time) (next *entry, wait time.Duration) {
	var nextUntried bool
	var nextSince time.Time
	wait = longestPause
	for _, e := range suspects {
		own, topic, longest := f.messages[e.id], f.topics[e.topic], longestPause
		untried := own == nil
		if untried { // the fault may lie with other messages, and not with the topic
			own, longest = topic, time.Second
		}
		left := max(own.left(now, longest), f.broker.left(now, longest))
		if topic != nil && (topic.isolated || topic.times > 1 && f.sent > topic.sent) {
			// Other topics work. One that is slow to fail must not take up their time.
			left = max(left, topic.yield.Sub(now))
		}
		if left > 0 {
			wait = min(wait, left)
		} else if next == nil || untried && !nextUntried || untried == nextUntried && own.last.Before(nextSince) {
			next, nextUntried, nextSince = e, untried, own.last
		}
	}
	return next, wait
}

// left returns what is left of the pause after the last failure.
func (f *failure) left(now time.Time, longest time.Duration) time.Duration {
	return f.last.Add(min(pause(f.times), longest)).Sub(now)
}

// The pauses after failures.
const (
	firstPause   = 100 * time.Millisecond
	longestPause = 30 * time.Second
)

// pause grows with the failures in a row.
func pause(failures int) time.Duration {
	return backoff.Delay(failures-1, firstPause, longestPause)
}
