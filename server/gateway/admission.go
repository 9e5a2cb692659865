package gateway

import (
	"sync"
	"sync/atomic"
	"time"
)

const (
	// admitInterval is how often waiting begins are admitted.
	admitInterval = 5 * time.Millisecond
	// The target delay is admissionControl.latencyBound divided by targetDelayDivisor, for example 12.5 ms for a bound
	// of 150 ms. It is the queueing delay of a server that is busy but not overloaded. While some begins are being
	// refused, the admitted begins wait about this long.
	targetDelayDivisor = 12
	// overloadCooldown is the time after the last refusal at which begins may again wait for the full bound.
	overloadCooldown = 200 * time.Millisecond
	// overloadLogInterval is the time without refusals after which the next refusal is logged as a new overload.
	overloadLogInterval = 10 * time.Second
	// The server always admits minAdmitRate begins per second, or peakRateShare of its peak throughput if that is more.
	// Such a load cannot be an overload.
	minAdmitRate  = 50
	peakRateShare = 0.75
	// maxSavedTokens caps the unused tokens that carry over to the next tick. A
	// token is the permission for one begin, and a tick is one round of admission.
	// requestDone and expectedEnds use the same value as a number of requests that
	// is too small to matter.
	maxSavedTokens = 10
	// maxStall is the longest stall, a period in which the server made no progress, from which it catches up without
	// refusing begins. After a longer wait, either the client has given up or the clock has jumped.
	maxStall = 5 * time.Second
	// rateWindow is the time over which throughput is averaged.
	rateWindow = 100 * time.Millisecond
	// The peak throughput decays by the fraction peakDecay per second, or by overloadedPeakDecay while the delay
	// exceeds half the bound.
	peakDecay           = 0.01
	overloadedPeakDecay = 0.3
	// A begin that its client would not retry may wait for burstFactor times the bound, but no longer than
	// longestBurst. That is well below the timeouts of Seata's clients.
	burstFactor  = 40
	longestBurst = 10 * time.Second
	// burstQuiet is how long an overload is considered to last after the latest refusal of a begin that is not retried.
	burstQuiet = time.Second
)

// admissionControl decides whether a "begin", a request for a new global transaction, runs now, waits or is refused. It
// keeps the server's queues short, so that the transactions that it admits under overload are about as fast as on a
// merely busy server. Requests of open transactions always pass, because refusing them would waste the work already
// done.
//
// The load signal is queueing delay. Below the target delay (see targetDelayDivisor), transactions begin immediately.
// Above it, begins wait for tokens, in one queue per application. Each finished transaction yields about one token:
// more while the delay is low, and fewer while it is high. A begin that would wait too long is refused.
//
// The queues are served by start-time fair queueing, so an application that begins few transactions does not wait
// behind an application that begins many.
//
// Seata's clients do not retry a refused begin, so a refusal fails their user's request. Their begins may therefore
// wait out a burst or a stall, and are refused only once the overload has proved to last. See treatsAsBurst.
type admissionControl struct {
	// storeDelay returns the queueing delay in the store. It is nil if the store has no queue.
	storeDelay func() time.Duration

	// Measurements since the last call of sample:
	reads          atomic.Int64 // number of timed reads from connections
	totalReadDelay atomic.Int64 // total time that their data had waited to be read, in nanoseconds
	ended          atomic.Int64 // number of transactions that ended
	longestStall   atomic.Int64 // longest time without progress in the server or store, in nanoseconds

	lastRead, lastAnswer atomic.Int64 // for detectStall, in Unix nanoseconds
	inFlight             atomic.Int64 // requests in progress, other than begins

	// mu guards the fields below.
	mu           sync.Mutex
	latencyBound time.Duration // Config.OverloadLatency; 0 admits every begin immediately
	maxBacklog   int           // maximum number of begins that may wait out a burst
	sampledAt    time.Time
	delay        time.Duration // smoothed queueing delay
	stall        time.Duration // length of the recent stall; decays over time
	lastRefusal  time.Time     // time of the last refusal
	// lastQueuedRefusal is the time of the last refusal of a queued begin. It limits logging.
	lastQueuedRefusal time.Time
	// lastFinalRefusal is the time of the last refusal of a begin that its client does not retry.
	lastFinalRefusal time.Time
	rate             float64 // transactions ended per second, averaged over rateWindow
	steadyRate       float64 // the same, averaged over ten times as long
	peakRate         float64 // highest recent steadyRate; decays over time

	queues         map[origin]*beginQueue
	queued         int           // number of begins in all queues
	queueingSince  time.Time     // when begins started to queue
	lastTag        float64       // fair queueing tag of the begin admitted last
	tickedAt       time.Time     // time of the last tick
	tickLateness   time.Duration // how late that tick ran, a measure of the wait for a CPU
	endedSinceTick float64       // transactions that have ended since that tick
	tokens         float64       // number of begins that may be admitted now
	probeRate      float64       // tokens added per second even if no transaction ends
}

// origin identifies the sender of a begin. Each origin has a separate queue.
type origin struct {
	application string
	retries     bool // the client retries a refused begin
}

// beginQueue holds the waiting begins of one application.
type beginQueue struct {
	waiting []pendingBegin
	// tag is the fair queueing tag of the first waiting begin. It grows by one with each admitted begin. The queue with
	// the lowest tag is served next.
	tag float64
}

// pendingBegin is a begin that waits for admission.
type pendingBegin struct {
	queuedAt time.Time
	// start starts the transaction if admitted is true, and otherwise sends the refusal.
	start func(admitted bool)
}

func newAdmissionControl(bound time.Duration, storeDelay func() time.Duration) *admissionControl {
	return &admissionControl{latencyBound: bound, storeDelay: storeDelay, queues: make(map[origin]*beginQueue)}
}

// configure changes the latency bound and the maximum backlog.
func (p *admissionControl) configure(bound time.Duration, backlog int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.latencyBound = bound
	p.maxBacklog = backlog
}

// latency returns the current bound.
func (p *admissionControl) latency() time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.latencyBound
}

// recordRead records that data had waited for the given time before the server read it from a connection.
func (p *admissionControl) recordRead(waited time.Duration, now time.Time) {
	p.reads.Add(1)
	p.totalReadDelay.Add(int64(waited))
	p.detectStall(waited, &p.lastRead, now)
}

// requestStarted records the start of a request other than a begin.
func (p *admissionControl) requestStarted() { p.inFlight.Add(1) }

// requestDone records that a request reported to requestStarted has finished after the duration d. endedTx says whether
// the request ended its transaction.
func (p *admissionControl) requestDone(d time.Duration, now time.Time, endedTx bool) {
	if p.inFlight.Add(-1) < maxSavedTokens {
		// With few requests in progress, a long duration is no sign of a stall. They may have waited for a row lock or
		// for a participating service.
		d = 0
	}
	p.detectStall(d, &p.lastAnswer, now)
	if endedTx {
		p.ended.Add(1)
	}
}

// detectStall measures a stall: the part of a wait during which the server served nothing else. last holds the time of
// the previous event of the same kind, and is updated.
func (p *admissionControl) detectStall(waited time.Duration, last *atomic.Int64, now time.Time) {
	nowNanos := now.UnixNano()
	sincePrevious := nowNanos - last.Swap(nowNanos)
	stall := min(int64(waited), sincePrevious)
	if stall > p.longestStall.Load() {
		p.longestStall.Store(stall) // This may overwrite a concurrent measurement, but that one is about as long.
	}
}

// noRecentRefusal reports whether no begin has been refused within overloadCooldown.
func (p *admissionControl) noRecentRefusal(now time.Time) bool {
	return now.Sub(p.lastRefusal) > overloadCooldown
}

// treatsAsBurst reports whether the begins in queue are treated as a temporary burst, and so must not be refused. This
// applies only to clients that do not retry. It stops applying when the backlog is full or the oldest begin has waited
// too long. It also does not apply for burstQuiet after a refusal of a non-retrying client.
func (p *admissionControl) treatsAsBurst(from origin, queue *beginQueue, now time.Time) bool {
	if from.retries || now.Sub(p.lastFinalRefusal) <= burstQuiet || p.queued > p.maxBacklog {
		return false
	}
	maxWait := min(burstFactor*p.latencyBound, longestBurst)
	return len(queue.waiting) == 0 || now.Sub(queue.waiting[0].queuedAt) <= maxWait
}

// noteRefusal records that a begin was refused.
func (p *admissionControl) noteRefusal(from origin, now time.Time) {
	p.lastRefusal = now
	if !from.retries {
		p.lastFinalRefusal = now
	}
}

// admitResult is the outcome of admit for one begin.
type admitResult int

const (
	admitNow         admitResult = iota // the caller must begin the transaction now
	admitQueued                         // queued; a later tick decides
	admitQueuedFirst                    // queued as the only begin; the caller must call tick until no begin waits
	admitRefused
)

// admit decides whether a new transaction begins now, is queued or is refused. It never calls begin itself. A queued
// begin is returned by a later call of tick.
func (p *admissionControl) admit(from origin, now time.Time, begin func(admitted bool)) admitResult {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.sample(now)
	calm := p.noRecentRefusal(now)
	disabled := p.latencyBound == 0
	keepsUp := p.queued == 0 && calm && p.delay <= p.latencyBound/targetDelayDivisor
	if disabled || keepsUp {
		return admitNow
	}

	queue := p.queues[from]
	if queue == nil {
		queue = new(beginQueue)
		p.queues[from] = queue
	}
	if len(queue.waiting) == 0 {
		// An application gets no credit for the time in which its queue was empty.
		queue.tag = max(queue.tag, p.lastTag)
	}
	if !calm && len(queue.waiting) >= p.queueLimit() && !p.treatsAsBurst(from, queue, now) {
		p.noteRefusal(from, now)
		return admitRefused
	}
	queue.waiting = append(queue.waiting, pendingBegin{now, begin})
	p.queued++
	if p.queued > 1 {
		return admitQueued
	}

	// This is the only queued begin, so the ticks start now.
	p.tickedAt = now
	if calm {
		p.queueingSince = now
		p.endedSinceTick = 0
		p.tokens = 1
		p.probeRate = minAdmitRate
	}
	return admitQueuedFirst
}

// expectedEnds estimates how many transactions end within the duration d. The result
// is at least maxSavedTokens, even if no throughput has been measured yet.
func (p *admissionControl) expectedEnds(d time.Duration) float64 {
	return maxSavedTokens + max(p.rate, p.peakRate)*d.Seconds()
}

// sample updates the estimates of queueing delay and throughput.
func (p *admissionControl) sample(now time.Time) {
	elapsed := now.Sub(p.sampledAt)
	if elapsed < admitInterval {
		return
	}
	p.sampledAt = now

	// The queueing delay is the sum of the waits for a CPU, for reading a request, and for the store.
	delay := p.tickLateness
	if reads := p.reads.Swap(0); reads > 0 {
		delay += time.Duration(p.totalReadDelay.Swap(0) / reads)
	}
	if p.storeDelay != nil {
		delay += p.storeDelay()
	}
	p.delay = (p.delay + delay) / 2
	// A stall is remembered for twice its length, because it shrinks by half of the
	// time that passes.
	p.stall = min(max(time.Duration(p.longestStall.Swap(0)), p.stall-elapsed/2), maxStall)

	// The rates are moving averages of the transactions that end per second. Each
	// moves toward the latest measurement, ended/seconds, by the fraction of its
	// window that has passed.
	ended := float64(p.ended.Swap(0))
	seconds := min(elapsed, time.Second).Seconds()
	p.endedSinceTick += ended
	p.rate += (ended - p.rate*seconds) / max(seconds, rateWindow.Seconds())
	p.steadyRate += (ended - p.steadyRate*seconds) / max(seconds, 10*rateWindow.Seconds())
	decay := peakDecay
	if p.delay > p.latencyBound/2 {
		decay = overloadedPeakDecay
	}
	p.peakRate = max(p.steadyRate, p.peakRate*(1-decay*seconds))
}

// tickResult is the result of a tick. It lists the queued begins to admit and the begins to refuse.
type tickResult struct {
	admitted, refused []pendingBegin
	stillQueued       bool // some begins are still queued
	newOverload       bool // these are the first refusals within overloadLogInterval
}

// tick removes begins from the queues, and returns them for the caller to start or refuse. It must be called every
// admitInterval while begins are queued.
func (p *admissionControl) tick(now time.Time) (d tickResult) {
	p.mu.Lock()
	defer p.mu.Unlock()
	elapsed := now.Sub(p.tickedAt)
	p.tickedAt = now
	p.tickLateness = max(0, elapsed-admitInterval)
	p.sample(now)
	p.refill(elapsed.Seconds())
	for p.queued > 0 && (p.tokens >= 1 || p.latencyBound == 0) {
		d.admitted = append(d.admitted, p.dequeue())
		p.tokens--
	}
	d.refused = p.dequeueRefused(now)
	if len(d.refused) > 0 {
		d.newOverload = now.Sub(p.lastQueuedRefusal) > overloadLogInterval
		p.lastQueuedRefusal = now
	}
	d.stillQueued = p.queued > 0
	if !d.stillQueued {
		clear(p.queues)
		p.tickLateness = 0 // Without ticks, this value would become stale.
	}
	return d
}

// refill adds the tokens for the time since the last tick, which is given in seconds.
//
// Each transaction that ended yields two tokens at zero delay, one token at the target delay, and none at twice the
// target. The probe rate is added to that, and grows exponentially while the delay stays within the target. The total
// is at least peakRateShare of the peak throughput.
func (p *admissionControl) refill(seconds float64) {
	targetDelay := p.latencyBound / targetDelayDivisor
	if p.delay <= targetDelay {
		p.probeRate *= 1 + 2*seconds
	} else {
		p.probeRate = minAdmitRate
	}
	tokensPerEnd := max(0, 2-float64(p.delay)/float64(max(1, targetDelay)))
	earned := tokensPerEnd*p.endedSinceTick + p.probeRate*seconds
	guaranteed := peakRateShare * p.peakRate * min(seconds, 4*admitInterval.Seconds())
	p.tokens = min(p.tokens, maxSavedTokens) + max(earned, guaranteed)
	p.endedSinceTick = 0
}

// dequeue removes and returns the first begin of the queue with the lowest tag. Of queues with equal tags, it picks the
// queue that has waited longest. At least one begin must be queued.
func (p *admissionControl) dequeue() pendingBegin {
	var first *beginQueue
	for _, queue := range p.queues {
		if len(queue.waiting) == 0 {
			continue
		}
		if first == nil || queue.servedBefore(first) {
			first = queue
		}
	}
	b := first.waiting[0]
	first.waiting = first.waiting[1:]
	p.queued--
	p.lastTag = first.tag
	first.tag++
	return b
}

// servedBefore reports whether q has its turn before other. Neither queue may be empty.
func (q *beginQueue) servedBefore(other *beginQueue) bool {
	if q.tag == other.tag {
		return q.waiting[0].queuedAt.Before(other.waiting[0].queuedAt)
	}
	return q.tag < other.tag
}

// dequeueRefused removes and returns the begins that have waited too long. Under
// overload it also removes the oldest begins of each queue that exceeds queueLimit.
// It leaves a queue alone while treatsAsBurst applies to it.
func (p *admissionControl) dequeueRefused(now time.Time) (refused []pendingBegin) {
	maxWait := p.latencyBound
	maxLength := p.queued // No queue is longer, so this means no limit.
	switch {
	case p.noRecentRefusal(now) && p.stall > p.latencyBound: // The server is catching up after a stall.
		maxWait = 2 * p.stall
	case !p.noRecentRefusal(now), p.backlogExceedsBound(now): // The server is overloaded.
		maxLength = p.queueLimit()
	}
	for from, queue := range p.queues {
		if p.treatsAsBurst(from, queue, now) {
			continue
		}
		n := 0
		for n < len(queue.waiting) {
			queueTooLong := len(queue.waiting)-n > maxLength
			waitedTooLong := now.Sub(queue.waiting[n].queuedAt) > maxWait
			if !queueTooLong && !waitedTooLong {
				break
			}
			p.noteRefusal(from, now)
			n++
		}
		refused = append(refused, queue.waiting[:n]...)
		queue.waiting = queue.waiting[n:]
	}
	p.queued -= len(refused)
	return refused
}

// queueLimit returns the maximum length of each queue under overload. Together, the queues hold as many begins as
// transactions end within the target delay.
func (p *admissionControl) queueLimit() int {
	return max(3, int(p.expectedEnds(p.latencyBound/targetDelayDivisor))/max(1, len(p.queues)))
}

// backlogExceedsBound reports whether so many begins are queued that the last one would wait longer than the bound.
func (p *admissionControl) backlogExceedsBound(now time.Time) bool {
	return now.Sub(p.queueingSince) > p.latencyBound/3 && float64(p.queued) > p.expectedEnds(p.latencyBound)
}
