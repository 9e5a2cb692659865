package outbox

import "time"

// This file chooses the messages for the relay's next call of Send when some
// messages are failing. An error does not say whether the broker is down or one
// message is bad. The relay must not flood a broker that is down, and must not let
// bad messages block good ones.
//
// When a message fails alone, it and its topic become suspect, and ordinary batches
// pass over them. A retry sends one failed message again. A probe sends one untried
// message of a suspect topic, that is, a message that has not failed itself. Probes
// rotate through three places: the oldest message, the newest, and one in between.
// For example, with 1,000 bad messages followed by a good one, the probe of the
// newest finds the good one. A success earns the topic credit: a number of probes
// that may fail without a pause.

// schedule chooses the next attempt among the messages of q, or returns how long to
// wait if nothing is due. healthy is the next batch of messages that are not
// suspect.
//
// After a successful call, a probe or a retry goes first if it is due. It contains a single message, so its failure
// causes no other message to be sent twice. After a failed call, messages that are likely to succeed go first.
func (f *failureTracker) schedule(q *queue, healthy []*entry, batchSize int, now time.Time) (next attempt, wait time.Duration) {
	likely := f.likelyBatch(q, batchSize)
	if len(likely.batch) == 0 {
		likely = attempt{healthy, fromOldest}
	}
	othersReady := len(likely.batch) > 0
	if othersReady && f.broker.count > 0 { // broker.count is the number of failed calls since the last success
		return likely, 0
	}
	probeOrRetry, wait := f.nextProbeOrRetry(q, othersReady, now)
	switch {
	case len(probeOrRetry.batch) > 0:
		return probeOrRetry, 0
	case othersReady:
		return likely, 0
	}
	return attempt{}, wait
}

// likelyBatch returns a batch of passed-over messages that will probably succeed, or an empty attempt. These are the oldest
// untried messages of a topic that is no longer suspect, or the newest untried messages of a topic whose last attempt
// at that end has succeeded. If several topics qualify, it picks the topic with the oldest untried message.
func (f *failureTracker) likelyBatch(q *queue, batchSize int) attempt {
	var best *suspectMessages
	var from attemptSource
	for topic, p := range q.suspects {
		if !p.hasUntried(f) {
			continue
		}
		if best != nil && best.untried[0].id < p.untried[0].id {
			continue
		}
		if !f.topicIsSuspect(topic) {
			best = p
			from = fromOldest
		} else if f.topics[topic].newestSucceeded {
			best = p
			from = fromNewest
		}
	}
	if best == nil {
		return attempt{}
	}
	return attempt{q.batchFrom(best, from, batchSize, f), from}
}

// candidate holds the due probe or retry that has waited longest, while nextProbeOrRetry searches the topics.
type candidate struct {
	attempt
	// since is the time of the last failure of the candidate's topic (for a probe) or message (for a retry).
	since time.Time
}

// offer makes e the candidate if it has waited longer than the current candidate. The lower row ID breaks a tie.
func (c *candidate) offer(e *entry, from attemptSource, since time.Time) {
	winsTie := c.batch != nil && since.Equal(c.since) && e.id < c.batch[0].id
	if c.batch == nil || since.Before(c.since) || winsTie {
		*c = candidate{attempt{[]*entry{e}, from}, since}
	}
}

// nextProbeOrRetry returns the probe or retry to make now. If none is due, wait is the time until the next probe or
// retry. Probes and retries take turns, so that neither starves the other. othersReady is true if other messages are
// ready to be sent.
func (f *failureTracker) nextProbeOrRetry(q *queue, othersReady bool, now time.Time) (next attempt, wait time.Duration) {
	var probe, retry candidate
	wait = maxBackoff
	// isDue reports whether a pause with the given remaining time is over. If it is not over, isDue also lowers wait to
	// that time.
	isDue := func(left time.Duration) bool {
		if left > 0 {
			wait = min(wait, left)
		}
		return left <= 0
	}
	for topic, suspects := range q.suspects {
		t := f.topics[topic]
		if t == nil {
			continue
		}
		if f.mustYield(t, othersReady) && !isDue(t.yieldUntil.Sub(now)) {
			continue
		}
		if t.suspect && suspects.hasUntried(f) {
			// Credit lets the probe skip the backoffs of the topic and the broker.
			remaining := max(t.remainingBackoff(now, maxProbePause), f.broker.remainingBackoff(now, maxProbePause))
			if t.credit > 0 || isDue(remaining) {
				place := attemptSource(t.probeIndex % probePlaces)
				probe.offer(suspects.probeAt(place, t.probeIndex, f), place, t.last)
			}
		}
		if r := suspects.nextRetry(f); r != nil {
			remaining := max(r.remainingBackoff(now, maxBackoff), f.broker.remainingBackoff(now, maxBackoff))
			if isDue(remaining) {
				retry.offer(r.entry, fromRetry, r.last)
			}
		}
	}

	// If both are due, the retry goes first only after a successful call, and only if the last failure was not a
	// retry.
	retryGoesFirst := retry.batch != nil && !f.lastFailureWasRetry && f.broker.count == 0
	if probe.batch == nil || retryGoesFirst {
		return retry.attempt, wait
	}
	return probe.attempt, wait
}

// mustYield reports whether a failing topic must pause until t.yieldUntil, because there is evidence that other
// messages work. Calls of Send do not overlap, so a topic whose calls are slow to fail would otherwise delay those
// messages.
func (f *failureTracker) mustYield(t *topicFailures, othersReady bool) bool {
	if t.isolated { // other messages were sent between the topic's last two failures
		return true
	}
	if t.count > 1 && f.sentCount > t.sentCount { // other messages were sent after the topic had failed repeatedly
		return true
	}
	return othersReady && t.failedMessages > 1 // other messages are ready, and several of the topic's messages have failed
}
