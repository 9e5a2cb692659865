package gateway

import (
	"sync"
	"sync/atomic"
	"time"
)

const (
	// admitInterval is how often waiting begins are admitted.
	admitInterval = 5 * time.Millisecond
	// The target delay is the bound divided by targetDelayDivisor: the queueing delay of a server that is busy but
	// not overloaded. While some begins are refused, the others wait about as long.
	targetDelayDivisor = 12
	// overloadCooldown is how long after the last refusal begins may wait for the whole bound again.
	overloadCooldown = 200 * time.Millisecond
	// overloadLogInterval is how long after the last refusal the next one is logged as a new overload.
	overloadLogInterval = 10 * time.Second
	// minAdmitRate begins a second, or peakRateShare of the peak throughput, are always admitted: that is no overload.
	minAdmitRate  = 50
	peakRateShare = 0.75
	// maxSavedTokens caps the unused tokens that carry over to the next tick.
	maxSavedTokens = 10
	// maxStall is the longest stall after which the server catches up without refusals. A client that has waited
	// longer has given up, or the clock has jumped.
	maxStall = 5 * time.Second
	// rateWindow is the time over which throughput is averaged.
	rateWindow = 100 * time.Millisecond
	// The peak throughput decays by peakDecay a second, or by overloadedPeakDecay while the delay exceeds half the bound.
	peakDecay, overloadedPeakDecay = 0.01, 0.3
	// A begin that its client does not retry may wait for burstFactor times the bound, but no longer than longestBurst,
	// which is well below the time-outs of Seata's clients.
	burstFactor  = 40
	longestBurst = 10 * time.Second
	// burstQuiet is how long after the last refusal of such a begin an overload is over.
	burstQuiet = time.Second
)

// admissionControl keeps the server's queues short, so that the transactions it admits under overload are about as fast
// as on a busy server. Requests of open transactions always pass: their work would be lost.
//
// The signal is queueing delay. Below the target delay, transactions begin at once. Above it, begins wait for tokens,
// in a queue for each application. Each finished transaction yields about one token: more while the delay is low, fewer
// while it is high. A begin that would wait too long is refused.
//
// The queues are served by start-time fair queueing: an application that begins few transactions does not wait for one that
// begins many.
//
// Seata's clients do not retry a refused begin, so a refusal fails their user's request. Their begins wait out a burst or a
// stall, and are refused like the others only once the overload has proved to last: see absorbs.
type admissionControl struct {
	// storeDelay is how long the store's queue is, nil where it has none.
	storeDelay func() time.Duration

	// Since the last sample:
	reads   atomic.Int64 // of connections
	waited  atomic.Int64 // how long what was read had waited, together, in nanoseconds
	ended   atomic.Int64 // transactions
	stalled atomic.Int64 // for how long the server or its store stood still, in nanoseconds

	lastRead, lastAnswer atomic.Int64 // Unix nanoseconds
	inFlight             atomic.Int64 // requests under way of transactions that have begun

	mu        sync.Mutex
	bound     time.Duration // 0 lets all begin at once
	backlog   int           // how many begins may wait out a burst
	sampledAt time.Time
	delay     time.Duration // the current queueing delay
	stall     time.Duration // for how long the server stood still lately
	refused   time.Time     // the last refusal
	// reported is the last refusal of one that had waited.
	reported time.Time
	// shed is the last refusal of a begin that is not retried.
	shed       time.Time
	rate       float64 // how many transactions end a second
	steadyRate float64 // the same, of a longer time
	peakRate   float64 // the highest steadyRate lately

	queues   map[origin]*beginQueue
	queued   int           // in all queues
	since    time.Time     // when the first came who had to wait
	served   float64       // the tag of the last that began
	tickedAt time.Time     // the last tick
	late     time.Duration // how late that tick was: it waited for a processor
	freed    float64       // transactions that have ended since then
	tokens   float64       // how many more may begin
	probe    float64       // how many may begin a second although none ends
}

// origin is who asks for a new transaction.
type origin struct {
	application string
	retries     bool // after a refusal
}

// beginQueue holds the waiting begins of one application.
type beginQueue struct {
	waiting []pendingBegin
	tag     float64 // of the first; each has one more than the one before it, and the lowest of all queues is next
}

// pendingBegin is a new transaction that waits. Its function begins it, or refuses it.
type pendingBegin struct {
	since time.Time
	begin func(now bool)
}

func newAdmissionControl(bound time.Duration, behind func() time.Duration) *admissionControl {
	return &admissionControl{bound: bound, storeDelay: behind, queues: make(map[origin]*beginQueue)}
}

// set changes the bound and the backlog.
func (p *admissionControl) set(bound time.Duration, backlog int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.bound, p.backlog = bound, backlog
}

func (p *admissionControl) latency() time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.bound
}

// read records how long something had waited that was read from a connection.
func (p *admissionControl) read(waited time.Duration, now time.Time) {
	p.reads.Add(1)
	p.waited.Add(int64(waited))
	p.detectStall(waited, &p.lastRead, now)
}

// requestStarted records a request of a transaction that has begun.
func (p *admissionControl) requestStarted() { p.inFlight.Add(1) }

// requestDone records how long that request took; ends, whether it ended the transaction.
func (p *admissionControl) requestDone(d time.Duration, now time.Time, ends bool) {
	if p.inFlight.Add(-1) < maxSavedTokens { // the few may have waited for a row, or for the services that take part
		d = 0
	}
	p.detectStall(d, &p.lastAnswer, now)
	if ends {
		p.ended.Add(1)
	}
}

// detectStall counts a wait during which nothing else was served as a stall of the server.
func (p *admissionControl) detectStall(waited time.Duration, last *atomic.Int64, now time.Time) {
	moment := now.UnixNano()
	if stood := min(int64(waited), moment-last.Swap(moment)); stood > p.stalled.Load() {
		p.stalled.Store(stood) // another one may get lost, which is about as long
	}
}

// noRecentRefusal reports whether nobody was refused lately.
func (p *admissionControl) noRecentRefusal(now time.Time) bool {
	return now.Sub(p.refused) > overloadCooldown
}

// absorbs reports whether the begins in a queue are still taken for a burst, of which none is refused.
func (p *admissionControl) absorbs(from origin, l *beginQueue, now time.Time) bool {
	if from.retries || now.Sub(p.shed) <= burstQuiet || p.queued > p.backlog {
		return false
	}
	return len(l.waiting) == 0 || now.Sub(l.waiting[0].since) <= min(burstFactor*p.bound, longestBurst)
}

// noteRefusal records that a begin was refused.
func (p *admissionControl) noteRefusal(from origin, now time.Time) {
	p.refused = now
	if !from.retries {
		p.shed = now
	}
}

// admitResult is what becomes of a new transaction.
type admitResult int

const (
	begins     admitResult = iota // at once
	waits                         // its function is called later
	waitsFirst                    // the same, and it is the only one: tick must be called until none waits
	isRefused
)

// admit decides what becomes of a new transaction.
func (p *admissionControl) admit(from origin, now time.Time, begin func(now bool)) admitResult {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.sample(now)
	calm := p.noRecentRefusal(now)
	if p.bound == 0 || p.queued == 0 && calm && p.delay <= p.bound/targetDelayDivisor {
		return begins
	}
	l := p.queues[from]
	if l == nil {
		l = new(beginQueue)
		p.queues[from] = l
	}
	if len(l.waiting) == 0 {
		l.tag = max(l.tag, p.served)
	}
	if !calm && len(l.waiting) >= p.queueLimit() && !p.absorbs(from, l, now) {
		p.noteRefusal(from, now)
		return isRefused
	}
	l.waiting = append(l.waiting, pendingBegin{now, begin})
	p.queued++
	if p.queued > 1 {
		return waits
	}
	if p.tickedAt = now; calm {
		p.since, p.freed, p.tokens, p.probe = now, 0, 1, minAdmitRate
	}
	return waitsFirst
}

// endsIn is about how many transactions end in a time.
func (p *admissionControl) endsIn(d time.Duration) float64 {
	return maxSavedTokens + max(p.rate, p.peakRate)*d.Seconds()
}

// sample updates the estimates of queueing delay and throughput.
func (p *admissionControl) sample(now time.Time) {
	since := now.Sub(p.sampledAt)
	if since < admitInterval {
		return
	}
	p.sampledAt = now
	delay := p.late
	if reads := p.reads.Swap(0); reads > 0 {
		delay += time.Duration(p.waited.Swap(0) / reads)
	}
	if p.storeDelay != nil {
		delay += p.storeDelay()
	}
	p.delay = (p.delay + delay) / 2
	p.stall = min(max(time.Duration(p.stalled.Swap(0)), p.stall-since/2), maxStall)
	ended, seconds := float64(p.ended.Swap(0)), min(since, time.Second).Seconds()
	p.freed += ended
	p.rate += (ended - p.rate*seconds) / max(seconds, rateWindow.Seconds())
	p.steadyRate += (ended - p.steadyRate*seconds) / max(seconds, 10*rateWindow.Seconds())
	fade := peakDecay
	if p.delay > p.bound/2 {
		fade = overloadedPeakDecay
	}
	p.peakRate = max(p.steadyRate, p.peakRate*(1-fade*seconds))
}

// decision is what becomes of the transactions that wait.
type decision struct {
	begin, refuse []pendingBegin
	more          bool // others still wait
	overload      bool // it is the first refusal for a while
}

// tick decides which transactions begin now and which are refused.
func (p *admissionControl) tick(now time.Time) (d decision) {
	p.mu.Lock()
	defer p.mu.Unlock()
	since := now.Sub(p.tickedAt)
	p.tickedAt, p.late = now, max(0, since-admitInterval)
	p.sample(now)
	p.refill(since.Seconds())
	for ; p.queued > 0 && (p.tokens >= 1 || p.bound == 0); p.tokens-- {
		d.begin = append(d.begin, p.next())
	}
	if d.refuse = p.refuse(now); len(d.refuse) > 0 {
		d.overload = now.Sub(p.reported) > overloadLogInterval
		p.reported = now
	}
	if d.more = p.queued > 0; !d.more {
		clear(p.queues)
		p.late = 0 // nobody measures it any more
	}
	return d
}

// refill adds the tokens for the seconds since the last tick.
func (p *admissionControl) refill(since float64) {
	aim := p.bound / targetDelayDivisor
	if p.delay <= aim {
		p.probe *= 1 + 2*since
	} else {
		p.probe = minAdmitRate
	}
	part := max(0, 2-float64(p.delay)/float64(max(1, aim)))
	p.tokens = min(p.tokens, maxSavedTokens) + max(part*p.freed+p.probe*since, peakRateShare*p.peakRate*min(since, 4*admitInterval.Seconds()))
	p.freed = 0
}

// next takes the transaction whose turn it is.
func (p *admissionControl) next() pendingBegin {
	var first *beginQueue
	for _, l := range p.queues {
		if len(l.waiting) > 0 && (first == nil || l.tag < first.tag || l.tag == first.tag && l.waiting[0].since.Before(first.waiting[0].since)) {
			first = l
		}
	}
	b := first.waiting[0]
	first.waiting = first.waiting[1:]
	p.queued--
	p.served = first.tag
	first.tag++
	return b
}

// refuse removes the begins that have waited too long and, under overload, the oldest of each queue that exceeds its
// limit.
func (p *admissionControl) refuse(now time.Time) (refused []pendingBegin) {
	patience, share := p.bound, p.queued
	switch {
	case p.noRecentRefusal(now) && p.stall > p.bound: // it catches up
		patience = 2 * p.stall
	case !p.noRecentRefusal(now), p.backlogExceedsBound(now):
		share = p.queueLimit()
	}
	for from, l := range p.queues {
		if p.absorbs(from, l, now) {
			continue
		}
		n := 0
		for n < len(l.waiting) && (len(l.waiting)-n > share || now.Sub(l.waiting[n].since) > patience) {
			p.noteRefusal(from, now)
			n++
		}
		refused = append(refused, l.waiting[:n]...)
		l.waiting = l.waiting[n:]
	}
	p.queued -= len(refused)
	return refused
}

// queueLimit is the length of each queue under overload: together they hold as many begins as transactions end within
// the target delay.
func (p *admissionControl) queueLimit() int {
	return max(3, int(p.endsIn(p.bound/targetDelayDivisor))/max(1, len(p.queues)))
}

// backlogExceedsBound reports whether so many wait that the last would wait for longer than the bound.
func (p *admissionControl) backlogExceedsBound(now time.Time) bool {
	return now.Sub(p.since) > p.bound/3 && float64(p.queued) > p.endsIn(p.bound)
}
