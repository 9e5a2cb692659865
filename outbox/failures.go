package outbox

import (
	"time"

	"github.com/qiao-tx/qiao/internal/backoff"
)

// failures is what a relay remembers of failed calls of Send.
type failures struct {
	messages map[int64]*failure
	topics   map[string]*topicFailures
	broker   failure
	// sent counts the messages that the broker has accepted.
	sent int
	// retried means that the last suspect to fail had failed before.
	retried bool
}

// failure is a series of failures without a success in between.
type failure struct {
	times int
	last  time.Time
	// sent is failures.sent at the last failure, and isolated whether it had grown since the one before. Only then is
	// the message or topic to blame, and not the broker.
	sent     int
	isolated bool
}

// topicFailures are those of a topic that has failed messages.
type topicFailures struct {
	failure
	// messages counts the failed messages that still wait.
	messages int
	// suspect means that an untried message has failed, and that the oldest one has not succeeded since.
	suspect bool
	// probes counts the failed probes. newestWork means that the last one of the newest messages has succeeded.
	probes     int
	newestWork bool
	// credit is how many more untried messages may fail without a pause. A success earns it, because then the fault
	// lies with some messages, and the good ones among them are found only by trying.
	credit int
	// yield is when others have had nine times as long as the last failed call kept them waiting.
	yield time.Time
}

const (
	// maxCredit bounds the calls in quick succession that a broker gets when it goes down.
	maxCredit = 100
	// probePause is the longest pause between probes.
	probePause = time.Second
)

// source says how the messages of an attempt were chosen.
type source int

const (
	// Probes take turns at three places among a topic's untried messages. The oldest guarantee that each is tried, the
	// newest pass any number of failing ones, and those in between find good ones that have failing ones on both sides.
	oldest source = iota
	newest
	between
	retry

	probePlaces = 3
)

// attempt is a call of Send.
type attempt struct {
	batch  []*entry
	source source
}

// suspects reports whether e has failed, or its topic is suspect.
func (f *failures) suspects(e *entry) bool {
	return f.messages[e.id] != nil || f.topicIsSuspect(e.topic)
}

func (f *failures) topicIsSuspect(name string) bool {
	t := f.topics[name]
	return t != nil && t.suspect
}

// add records a failed call, and reports whether credit has paid for it. If it had several messages, nobody knows
// which is to blame.
func (f *failures) add(a attempt, now time.Time, took time.Duration) (onCredit bool) {
	after := func(old *failure) *failure {
		if old == nil || old.times == 0 {
			old = &failure{sent: f.sent}
		}
		return &failure{times: old.times + 1, last: now, sent: f.sent, isolated: f.sent > old.sent}
	}
	f.broker = *after(&f.broker)
	if len(a.batch) > 1 {
		return false
	}
	e := a.batch[0]
	t := f.topics[e.topic]
	if t == nil {
		t = &topicFailures{}
		f.topics[e.topic] = t
	}
	t.yield = now.Add(min(9*took, longestPause))
	f.retried = f.messages[e.id] != nil
	f.messages[e.id] = after(f.messages[e.id])
	if f.retried {
		if t.times > 0 { // a failed retry says little about the untried messages, so it does not restart their pause
			last := t.last
			t.failure = *after(&t.failure)
			t.last = last
		}
		return false
	}
	t.failure = *after(&t.failure)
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

// accepted records a successful call.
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
	switch {
	case t == nil:
	case a.source == oldest || a.source == retry:
		t.suspect = false
	case a.source == newest && !t.newestWork:
		t.newestWork = true
		t.probes++
	case a.source == between:
		t.probes++
	}
}

// forget removes a message that was sent or set aside, and its topic with the last one that has failed.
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

// retain forgets all messages and topics but those of entries, and returns the ids of the forgotten messages.
func (f *failures) retain(entries []entry) (gone []int64) {
	messages, topics := map[int64]*failure{}, map[string]*topicFailures{}
	for _, e := range entries {
		m, t := f.messages[e.id], f.topics[e.topic]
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
	f.messages, f.topics = messages, topics
	return gone
}

// left returns what is left of the pause after the last failure.
func (f *failure) left(now time.Time, longest time.Duration) time.Duration {
	if f.times == 0 {
		return 0
	}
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
