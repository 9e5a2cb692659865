package outbox

import (
	"time"

	"github.com/qiao-tx/qiao/internal/backoff"
)

// failureTracker is a relay's in-memory record of failed calls of Send. The relay is
// the loop that passes the outbox's messages to the application's Send function,
// which sends them to a broker. An error does not say whether one message, its topic
// or the whole broker is at fault, so failures are tracked at all three levels. The
// scheduler in schedule.go uses them to choose the next messages. DESIGN.md explains
// the strategy, with these terms:
//
//   - A message is untried until it has failed in a call that contained no other message.
//   - A topic becomes suspect when one of its untried messages fails in that way.
//   - A probe sends one untried message of a suspect topic, to find messages that work.
//   - A retry sends one message that has failed before.
type failureTracker struct {
	// messages holds the failures of each message, by row ID.
	messages map[int64]*failureStreak
	// topics has an entry for each topic that has a failed message.
	topics map[string]*topicFailures
	// broker holds the failures since the last successful call, for any topic.
	broker failureStreak
	// sentCount counts the messages that the broker has accepted.
	sentCount int
	// lastFailureWasRetry is true if the latest failed call with a single message was a retry. It makes probes and
	// retries alternate.
	lastFailureWasRetry bool
}

// failureStreak describes a series of consecutive failures of a message, a topic or the broker.
type failureStreak struct {
	count int
	last  time.Time
	// sentCount is the value of failureTracker.sentCount at the last failure.
	sentCount int
	// isolated is true if the broker accepted other messages between the last two failures. Only then is the message or
	// topic known to be at fault, rather than the broker.
	isolated bool
}

// topicFailures is the state of a topic that has failed messages.
type topicFailures struct {
	failureStreak
	// failedMessages counts the topic's failed messages that are still waiting to be sent.
	failedMessages int
	// suspect is set when an untried message fails. It is cleared when the topic's oldest untried message, or a retry,
	// succeeds.
	suspect bool
	// probeIndex is the position in the rotation of probes: probeIndex % probePlaces
	// selects the place of the next probe (see attemptSource). It advances after a
	// failed probe, and after a successful probe at the places fromNewest and
	// fromBetween.
	probeIndex int
	// newestSucceeded is true if the last attempt with the topic's newest untried messages has succeeded. The relay
	// then keeps sending from that end.
	newestSucceeded bool
	// credit is the number of further probes that may fail without a pause. A success earns credit, because it shows
	// that only some of the topic's messages are bad, and the good messages can be found only by trying them.
	credit int
	// yieldUntil is the time until which the topic pauses in favor of messages that work (see mustYield). The pause is
	// yieldFactor times as long as the topic's last failed call took, up to maxBackoff.
	yieldUntil time.Time
}

const (
	// maxCredit is the limit for topicFailures.credit. It bounds the burst of calls that a broker receives when it goes
	// down.
	maxCredit = 100
	// maxProbePause is the longest pause between probes.
	maxProbePause = time.Second
	// yieldFactor is the ratio of a topic's pause to the duration of its failed call; see topicFailures.yieldUntil.
	yieldFactor = 9
)

// attemptSource identifies how the messages of an attempt were chosen: from one of the three probe places, or as a
// retry. Ordinary batches use fromOldest.
type attemptSource int

const (
	// Probes rotate through three places among a topic's untried messages. Probing the oldest message guarantees that
	// every message is eventually tried. Probing the newest gets past any number of failing messages. Probing in
	// between finds good messages that have failing messages on both sides.
	fromOldest attemptSource = iota
	fromNewest
	fromBetween
	fromRetry

	probePlaces = 3
)

// attempt describes one call of Send: its messages, and how they were chosen.
type attempt struct {
	batch  []*entry
	source attemptSource
}

// isSuspect reports whether e is a suspect message: either it has failed, or its topic is suspect.
func (f *failureTracker) isSuspect(e *entry) bool {
	return f.messages[e.id] != nil || f.topicIsSuspect(e.topic)
}

func (f *failureTracker) topicIsSuspect(name string) bool {
	t := f.topics[name]
	return t != nil && t.suspect
}

// recordFailure records a failed call of Send. If the call had several messages, it is recorded only against the broker, because
// it is unknown which message caused the failure.
//
// recordFailure returns true if the failure has used up a unit of the topic's credit, so that no pause needs to follow.
func (f *failureTracker) recordFailure(a attempt, now time.Time, took time.Duration) (onCredit bool) {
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
	t.yieldUntil = now.Add(min(yieldFactor*took, maxBackoff))
	f.lastFailureWasRetry = f.messages[e.id] != nil
	f.messages[e.id] = f.extendStreak(f.messages[e.id], now)
	if f.lastFailureWasRetry {
		if t.count > 0 {
			// A failed retry extends the topic's streak, if it has one. It says
			// little about the untried messages, so it keeps the time of the last
			// failure, and does not restart the pause between probes.
			last := t.last
			t.failureStreak = *f.extendStreak(&t.failureStreak, now)
			t.last = last
		}
		return false
	}

	// An untried message has failed.
	t.failureStreak = *f.extendStreak(&t.failureStreak, now)
	t.failedMessages++
	t.suspect = true
	// Move on to the next probe place. The exception is a failure that ends a run of
	// successes at the newest end, because the first of those successes has already
	// advanced probeIndex.
	if a.source == fromNewest && t.newestSucceeded {
		t.newestSucceeded = false
	} else {
		t.probeIndex++
	}
	onCredit = t.credit > 0
	t.credit = max(t.credit-1, 0)
	return onCredit
}

// extendStreak returns a new streak that continues old with a failure at the time now. old is nil or empty if this
// is the first failure. It is not modified.
func (f *failureTracker) extendStreak(old *failureStreak, now time.Time) *failureStreak {
	if old == nil || old.count == 0 {
		old = &failureStreak{sentCount: f.sentCount}
	}
	return &failureStreak{count: old.count + 1, last: now, sentCount: f.sentCount, isolated: f.sentCount > old.sentCount}
}

// recordSuccess records a successful call of Send. It resets the backoff of the broker and of the messages' topics, and
// gives these topics credit.
func (f *failureTracker) recordSuccess(a attempt) {
	f.broker = failureStreak{}
	f.sentCount += len(a.batch)
	for _, e := range a.batch {
		f.forget(e)
		if t := f.topics[e.topic]; t != nil {
			t.failureStreak = failureStreak{}
			t.credit = min(t.failedMessages, maxCredit)
		}
	}

	t := f.topics[a.batch[0].topic]
	if t == nil {
		return
	}
	// A success with the oldest messages or with a retry ends the suspicion. A
	// successful probe at another place only moves the rotation on. At the newest
	// end, it also makes the relay keep sending from there.
	switch {
	case a.source == fromOldest || a.source == fromRetry:
		t.suspect = false
	case a.source == fromNewest && !t.newestSucceeded:
		t.newestSucceeded = true
		t.probeIndex++
	case a.source == fromBetween:
		t.probeIndex++
	}
}

// forget removes the failure record of a message that was sent or given up on. It
// also removes the topic's record if this was the topic's last failed message.
func (f *failureTracker) forget(e *entry) {
	if f.messages[e.id] == nil {
		return
	}
	delete(f.messages, e.id)
	if t := f.topics[e.topic]; t != nil {
		t.failedMessages--
		if t.failedMessages == 0 {
			delete(f.topics, e.topic)
		}
	}
}

// retain removes the failure records of all messages and topics that do not occur in entries. It returns the row IDs of
// the removed messages.
func (f *failureTracker) retain(entries []entry) (removed []int64) {
	messages := map[int64]*failureStreak{}
	topics := map[string]*topicFailures{}
	for _, e := range entries {
		m := f.messages[e.id]
		t := f.topics[e.topic]
		if m == nil || t == nil || e.aside {
			continue
		}
		if topics[e.topic] == nil {
			t.failedMessages = 0
			topics[e.topic] = t
		}
		t.failedMessages++
		messages[e.id] = m
	}
	for id := range f.messages {
		if messages[id] == nil {
			removed = append(removed, id)
		}
	}
	f.messages = messages
	f.topics = topics
	return removed
}

// remainingBackoff returns how much of the backoff after the last failure remains. The backoff is capped at limit. A
// result of zero or less means that the backoff is over.
func (f *failureStreak) remainingBackoff(now time.Time, limit time.Duration) time.Duration {
	if f.count == 0 {
		return 0
	}
	return f.last.Add(min(backoffAfter(f.count), limit)).Sub(now)
}

// The range of the exponential backoff after failures.
const (
	minBackoff = 100 * time.Millisecond
	maxBackoff = 30 * time.Second
)

// backoffAfter returns the backoff after the given number of consecutive failures.
func backoffAfter(failures int) time.Duration {
	return backoff.Delay(failures-1, minBackoff, maxBackoff)
}
