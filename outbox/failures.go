package outbox

import (
	"time"

	"github.com/qiao-tx/qiao/internal/backoff"
)

// failures is a relay's in-memory record of failed calls of Send. An error does not say whether one message, its topic
// or the whole broker is at fault, so failures are tracked at all three levels. The scheduler in schedule.go uses them
// to choose the next messages. DESIGN.md explains the strategy, with these terms:
//
//   - A message is untried until it has failed in a call that contained no other message.
//   - A topic becomes suspect when one of its untried messages fails in that way.
//   - A probe sends one untried message of a suspect topic, to find messages that work.
//   - A retry sends one message that has failed before.
type failures struct {
	// messages holds the failures of each message, by row ID.
	messages map[int64]*failure
	// topics has an entry for each topic that has a failed message.
	topics map[string]*topicFailures
	// broker holds the failures since the last successful call, for any topic.
	broker failure
	// sentCount counts the messages that the broker has accepted.
	sent int
	// lastFailureWasRetry is true if the latest failed call with a single message was a retry. It makes probes and
	// retries alternate.
	retried bool
}

// failure describes a series of consecutive failures of a message, a topic or the broker.
type failure struct {
	times int
	last  time.Time
	// sentCount is the value of failureTracker.sentCount at the last failure.
	sent int
	// isolated is true if the broker accepted other messages between the last two failures. Only then is the message or
	// topic known to be at fault, rather than the broker.
	isolated bool
}

// topicFailures is the state of a topic that has failed messages.
type topicFailures struct {
	failure
	// failedMessages counts the topic's failed messages that are still waiting to be sent.
	messages int
	// suspect is set when an untried message fails. It is cleared when the topic's oldest untried message, or a retry,
	// succeeds.
	suspect bool
	// probeIndex is the position in the rotation of probes: probeIndex % probePlaces selects the place of the next
	// probe. It advances after a failed probe, and after a successful probe at the places fromNewest and fromBetween.
	probes int
	// newestSucceeded is true if the last attempt with the topic's newest untried messages has succeeded. The relay
	// then keeps sending from that end.
	newestWork bool
	// credit is the number of further probes that may fail without a pause. A success earns credit, because it shows
	// that only some of the topic's messages are bad, and the good messages can be found only by trying them.
	credit int
	// yieldUntil is the time until which the topic pauses in favor of messages that work (see mustYield). The pause is
	// yieldFactor times as long as the topic's last failed call took, up to maxBackoff.
	yield time.Time
}

const (
	// maxCredit is the limit for topicFailures.credit. It bounds the burst of calls that a broker receives when it goes
	// down.
	maxCredit = 100
	// probePause is the longest pause between probes.
	probePause = time.Second
	// yieldFactor is the ratio of a topic's pause to the duration of its failed call; see topicFailures.yieldUntil.
	yieldFactor = 9
)

// attemptSource identifies how the messages of an attempt were chosen: from one of the three probe places, or as a
// retry. Ordinary batches use fromOldest.
type source int

const (
	// Probes rotate through three places among a topic's untried messages. Probing the oldest message guarantees that
	// every message is eventually tried. Probing the newest gets past any number of failing messages. Probing in
	// between finds good messages that have failing messages on both sides.
	oldest source = iota
	newest
	between
	retry

	probePlaces = 3
)

// attempt describes one call of Send: its messages, and how they were chosen.
type attempt struct {
	batch  []*entry
	source source
}

// suspects reports whether e is a suspect message: either it has failed, or its topic is suspect.
func (f *failures) suspects(e *entry) bool {
	return f.messages[e.id] != nil || f.topicIsSuspect(e.topic)
}

func (f *failures) topicIsSuspect(name string) bool {
	t := f.topics[name]
	return t != nil && t.suspect
}

// add records a failed call of Send. If the call had several messages, it is recorded only against the broker, because
// it is unknown which message caused the failure.
//
// recordFailure returns true if the failure has used up a unit of the topic's credit, so that no pause needs to follow.
func (f *failures) add(a attempt, now time.Time, took time.Duration) (onCredit bool) {
	f.broker = *f.extendStreak(&f.broker, now)
	if len(a.batch) > 1 {
		return false
	}

	e := a.batch[0]
	t := f.topics[e.topic]
	if t == nil {
		t = &topicFailures{}
		f.topics[e.topic] = t
	}
	t.yield = now.Add(min(yieldFactor*took, longestPause))
	f.retried = f.messages[e.id] != nil
	f.messages[e.id] = f.extendStreak(f.messages[e.id], now)
	if f.retried {
		if t.times > 0 {
			// A failed retry says little about the untried messages, so it does not restart the pause between probes.
			last := t.last
			t.failure = *f.extendStreak(&t.failure, now)
			t.last = last
		}
		return false
	}

	// An untried message has failed.
	t.failure = *f.extendStreak(&t.failure, now)
	t.messages++
	t.suspect = true
	if a.source == newest && t.newestWork {
		t.newestWork = false
	} else {
		t.probes++
	}
	onCredit = t.credit > 0
	t.credit = max(t.credit-1, 0)
	return onCredit
}

// extendStreak returns a new streak that continues old with a failure at the time now. old is nil or empty if this
// is the first failure. It is not modified.
func (f *failures) extendStreak(old *failure, now time.Time) *failure {
	if old == nil || old.times == 0 {
		old = &failure{sent: f.sent}
	}
	return &failure{times: old.times + 1, last: now, sent: f.sent, isolated: f.sent > old.sent}
}

// accepted records a successful call of Send. It resets the backoff of the broker and of the messages' topics, and
// gives these topics credit.
func (f *failures) accepted(a attempt) {
	f.broker = failure{}
	f.sent += len(a.batch)
	for _, e := range a.batch {
		f.forget(e)
		if t := f.topics[e.topic]; t != nil {
			t.failure = failure{}
			t.credit = min(t.messages, maxCredit)
		}
	}

	t := f.topics[a.batch[0].topic]
	if t == nil {
		return
	}
	switch {
	case a.source == oldest || a.source == retry:
		t.suspect = false
	case a.source == newest && !t.newestWork:
		t.newestWork = true
		t.probes++
	case a.source == between:
		t.probes++
	}
}

// forget removes the failure record of a message that was sent or set aside. It also removes the topic's record if this
// was the topic's last failed message.
func (f *failures) forget(e *entry) {
	if f.messages[e.id] == nil {
		return
	}
	delete(f.messages, e.id)
	if t := f.topics[e.topic]; t != nil {
		t.messages--
		if t.messages == 0 {
			delete(f.topics, e.topic)
		}
	}
}

// retain removes the failure records of all messages and topics that do not occur in entries. It returns the row IDs of
// the removed messages.
func (f *failures) retain(entries []entry) (gone []int64) {
	messages := map[int64]*failure{}
	topics := map[string]*topicFailures{}
	for _, e := range entries {
		m := f.messages[e.id]
		t := f.topics[e.topic]
		if m == nil || t == nil {
			continue
		}
		if topics[e.topic] == nil {
			t.messages = 0
			topics[e.topic] = t
		}
		t.messages++
		messages[e.id] = m
	}
	for id := range f.messages {
		if messages[id] == nil {
			gone = append(gone, id)
		}
	}
	f.messages = messages
	f.topics = topics
	return gone
}

// remainingBackoff returns how much of the backoff after the last failure remains. The backoff is capped at limit. A
// result of zero or less means that the backoff is over.
func (f *failure) left(now time.Time, longest time.Duration) time.Duration {
	if f.times == 0 {
		return 0
	}
	return f.last.Add(min(pause(f.times), longest)).Sub(now)
}

// The range of the exponential backoff after failures.
const (
	firstPause   = 100 * time.Millisecond
	longestPause = 30 * time.Second
)

// pause returns the backoff after the given number of consecutive failures.
func pause(failures int) time.Duration {
	return backoff.Delay(failures-1, firstPause, longestPause)
}
