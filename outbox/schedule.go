package outbox

import "time"

// schedule chooses the next attempt among the messages of q, or else says how long to wait. healthy are messages that
// are under no suspicion, and width is the size of a batch.
//
// After each success one doubtful attempt has its turn if it is due: a probe or a retry. It has one message, so that no
// other is repeated with it. After a failure, messages that are likely to succeed go first.
func (f *failures) schedule(q *queue, healthy []*entry, width int, now time.Time) (next attempt, wait time.Duration) {
	likely := f.likely(q, width)
	if len(likely.batch) == 0 {
		likely = attempt{healthy, oldest}
	}
	busy := len(likely.batch) > 0
	if busy && f.broker.times > 0 {
		return likely, 0
	}
	doubtful, wait := f.doubtful(q, busy, now)
	switch {
	case len(doubtful.batch) > 0:
		return doubtful, 0
	case busy:
		return likely, 0
	}
	return attempt{}, wait
}

// likely returns passed messages next to which the last attempt has succeeded, of the topic that has the oldest.
func (f *failures) likely(q *queue, width int) attempt {
	var best *passed
	var from source
	for topic, p := range q.passed {
		if !p.hasUntried(f) || best != nil && best.untried[0].id < p.untried[0].id {
			continue
		}
		if !f.topicIsSuspect(topic) {
			best, from = p, oldest
		} else if f.topics[topic].newestWork {
			best, from = p, newest
		}
	}
	if best == nil {
		return attempt{}
	}
	return attempt{q.batchFrom(best, from, width, f), from}
}

// candidate is a doubtful attempt that is due.
type candidate struct {
	attempt
	since time.Time
}

// offer replaces c if the other has waited longer.
func (c *candidate) offer(e *entry, from source, since time.Time) {
	if c.batch == nil || since.Before(c.since) || since.Equal(c.since) && e.id < c.batch[0].id {
		*c = candidate{attempt{[]*entry{e}, from}, since}
	}
}

// doubtful returns the probe or retry to make now. The two kinds take turns, so that neither starves the other. busy
// means that other messages are ready.
func (f *failures) doubtful(q *queue, busy bool, now time.Time) (next attempt, wait time.Duration) {
	var probe, again candidate
	wait = longestPause
	isDue := func(left time.Duration) bool {
		if left > 0 {
			wait = min(wait, left)
		}
		return left <= 0
	}
	for topic, p := range q.passed {
		t := f.topics[topic]
		if t == nil {
			continue
		}
		if f.mustYield(t, busy) && !isDue(t.yield.Sub(now)) {
			continue
		}
		if t.suspect && p.hasUntried(f) && (t.credit > 0 || isDue(max(t.left(now, probePause), f.broker.left(now, probePause)))) {
			place := source(t.probes % probePlaces)
			probe.offer(p.probe(place, t.probes, f), place, t.last)
		}
		if r := p.nextRetry(f); r != nil && isDue(max(r.left(now, longestPause), f.broker.left(now, longestPause))) {
			again.offer(r.entry, retry, r.last)
		}
	}
	if probe.batch == nil || again.batch != nil && !f.retried && f.broker.times == 0 {
		return again.attempt, wait
	}
	return probe.attempt, wait
}

// mustYield reports whether other messages work. A topic that is slow to fail must not take up their time.
func (f *failures) mustYield(t *topicFailures, busy bool) bool {
	return t.isolated || t.times > 1 && f.sent > t.sent || busy && t.messages > 1
}
