package gateway

import (
	"sync"
	"sync/atomic"
	"time"
)

const (
	// paceTurn is how often new transactions begin that have to wait.
	paceTurn = 5 * time.Millisecond
	// paceAim is the part of the bound for which requests wait in a server that is busy and no more. While new transactions are
	// refused, the others wait for about as long before they begin.
	paceAim = 12
	// paceForget is how long after the last refusal new transactions may wait for the whole bound again, and paceReport how
	// long after it the next one is another overload for the log.
	paceForget, paceReport = 200 * time.Millisecond, 10 * time.Second
	// alwaysBegun is how many transactions a second may always begin; so may pacePart of what the server has ended lately: that much is no
	// overload.
	alwaysBegun = 50
	pacePart    = 0.75
	// paceRoom is how many may begin at once after a time in which fewer were wanted than could begin.
	paceRoom = 10
	// longestPause is for how long a server may have stood still that catches up without refusing anybody. Who has waited for longer
	// has given up, or the clock has leapt.
	longestPause = 5 * time.Second
	// paceSpeed is the time over which the transactions that end are counted, and paceFade by how much less the most of them counts
	// after a second, or, when requests wait for more than half of the bound, paceDoubt.
	paceSpeed           = 100 * time.Millisecond
	paceFade, paceDoubt = 0.01, 0.3
	// A begin that its client does not retry may wait for burstFactor times the bound, but no longer than longestBurst,
	// which is well below the time-outs of Seata's clients.
	burstFactor  = 40
	longestBurst = 10 * time.Second
	// burstQuiet is how long after the last refusal of such a begin an overload is over.
	burstQuiet = time.Second
)

// pace keeps the queues inside the server short, so that an overloaded server is about as quick as a busy one for those
// that it serves. Requests of transactions that have begun always go on: their work would be lost.
//
// The measure is how long requests wait until the server turns to them. While that is next to nothing, transactions begin at
// once. Otherwise they wait before they begin, each application's in a line of its own, and for each transaction that ends
// one of them begins, more while the queues are short and fewer while they are long. Who would wait for too long is refused.
//
// The lines are served by start-time fair queueing: an application that begins few transactions does not wait for one that
// begins many.
//
// Seata's clients do not retry a refused begin, so a refusal fails their user's request. Their begins wait out a burst or a
// stall, and are refused like the others only once the overload has proved to last: see absorbs.
type pace struct {
	// behind is how long the store's queue is, nil where it has none.
	behind func() time.Duration

	// Since somebody looked last:
	reads  atomic.Int64 // of connections
	waited atomic.Int64 // how long what was read had waited, together, in nanoseconds
	ended  atomic.Int64 // transactions
	stood  atomic.Int64 // for how long the server or its store stood still, in nanoseconds

	lastRead, lastAnswer atomic.Int64 // Unix nanoseconds
	asks                 atomic.Int64 // requests under way of transactions that have begun

	mu      sync.Mutex
	bound   time.Duration // 0 lets all begin at once
	backlog int           // how many begins may wait out a burst
	looked  time.Time
	delay   time.Duration // for which requests wait now
	pause   time.Duration // for how long the server stood still lately
	refused time.Time     // the last
	// reported is the last refusal of one that had waited.
	reported time.Time
	// shed is the last refusal of a begin that is not retried.
	shed   time.Time
	speed  float64 // how many transactions end a second
	steady float64 // the same, of a longer time
	most   float64 // the highest steady speed lately

	lines  map[origin]*line
	queued int           // in all lines
	since  time.Time     // when the first came who had to wait
	served float64       // the tag of the last that began
	turned time.Time     // the last turn
	late   time.Duration // by which it was: it waited for a processor
	freed  float64       // transactions that have ended since then
	room   float64       // for so many more to begin
	probe  float64       // how many may begin a second although none ends
}

// origin is who asks for a new transaction.
type origin struct {
	application string
	retries     bool // after a refusal
}

// line has the new transactions of an application that wait.
type line struct {
	waiting []beginning
	tag     float64 // of the first; each has one more than the one before it, and the lowest of all lines is next
}

// beginning is a new transaction that waits. Its function begins it, or refuses it.
type beginning struct {
	since time.Time
	begin func(now bool)
}

func newPace(bound time.Duration, behind func() time.Duration) *pace {
	return &pace{bound: bound, behind: behind, lines: make(map[origin]*line)}
}

// set changes the bound and the backlog.
func (p *pace) set(bound time.Duration, backlog int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.bound, p.backlog = bound, backlog
}

func (p *pace) latency() time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.bound
}

// read takes note of how long something had waited that was read from a connection.
func (p *pace) read(waited time.Duration, now time.Time) {
	p.reads.Add(1)
	p.waited.Add(int64(waited))
	p.note(waited, &p.lastRead, now)
}

// asked takes note of a request of a transaction that has begun.
func (p *pace) asked() { p.asks.Add(1) }

// took takes note of how long that request took; ends, whether it ended the transaction.
func (p *pace) took(d time.Duration, now time.Time, ends bool) {
	if p.asks.Add(-1) < paceRoom { // the few may have waited for a row, or for the services that take part
		d = 0
	}
	p.note(d, &p.lastAnswer, now)
	if ends {
		p.ended.Add(1)
	}
}

// note takes what waited while nothing else was done for a sign that the server stood still.
func (p *pace) note(waited time.Duration, last *atomic.Int64, now time.Time) {
	moment := now.UnixNano()
	if stood := min(int64(waited), moment-last.Swap(moment)); stood > p.stood.Load() {
		p.stood.Store(stood) // another one may get lost, which is about as long
	}
}

// calm tells whether nobody was refused lately.
func (p *pace) calm(now time.Time) bool { return now.Sub(p.refused) > paceForget }

// absorbs reports whether the begins in a line are still taken for a burst, of which none is refused.
func (p *pace) absorbs(from origin, l *line, now time.Time) bool {
	if from.retries || now.Sub(p.shed) <= burstQuiet || p.queued > p.backlog {
		return false
	}
	return len(l.waiting) == 0 || now.Sub(l.waiting[0].since) <= min(burstFactor*p.bound, longestBurst)
}

// noteRefusal records that a begin was refused.
func (p *pace) noteRefusal(from origin, now time.Time) {
	p.refused = now
	if !from.retries {
		p.shed = now
	}
}

// entry is what becomes of a new transaction.
type entry int

const (
	begins     entry = iota // at once
	waits                   // its function is called later
	waitsFirst              // the same, and it is the only one: turn must be called until none waits
	isRefused
)

// enter decides what becomes of a new transaction.
func (p *pace) enter(from origin, now time.Time, begin func(now bool)) entry {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.look(now)
	calm := p.calm(now)
	if p.bound == 0 || p.queued == 0 && calm && p.delay <= p.bound/paceAim {
		return begins
	}
	l := p.lines[from]
	if l == nil {
		l = new(line)
		p.lines[from] = l
	}
	if len(l.waiting) == 0 {
		l.tag = max(l.tag, p.served)
	}
	if !calm && len(l.waiting) >= p.share() && !p.absorbs(from, l, now) {
		p.noteRefusal(from, now)
		return isRefused
	}
	l.waiting = append(l.waiting, beginning{now, begin})
	p.queued++
	if p.queued > 1 {
		return waits
	}
	if p.turned = now; calm {
		p.since, p.freed, p.room, p.probe = now, 0, 1, alwaysBegun
	}
	return waitsFirst
}

// endsIn is about how many transactions end in a time.
func (p *pace) endsIn(d time.Duration) float64 { return paceRoom + max(p.speed, p.most)*d.Seconds() }

// look finds out how long requests wait.
func (p *pace) look(now time.Time) {
	since := now.Sub(p.looked)
	if since < paceTurn {
		return
	}
	p.looked = now
	delay := p.late
	if reads := p.reads.Swap(0); reads > 0 {
		delay += time.Duration(p.waited.Swap(0) / reads)
	}
	if p.behind != nil {
		delay += p.behind()
	}
	p.delay = (p.delay + delay) / 2
	p.pause = min(max(time.Duration(p.stood.Swap(0)), p.pause-since/2), longestPause)
	ended, seconds := float64(p.ended.Swap(0)), min(since, time.Second).Seconds()
	p.freed += ended
	p.speed += (ended - p.speed*seconds) / max(seconds, paceSpeed.Seconds())
	p.steady += (ended - p.steady*seconds) / max(seconds, 10*paceSpeed.Seconds())
	fade := paceFade
	if p.delay > p.bound/2 {
		fade = paceDoubt
	}
	p.most = max(p.steady, p.most*(1-fade*seconds))
}

// decision is what becomes of the transactions that wait.
type decision struct {
	begin, refuse []beginning
	more          bool // others still wait
	overload      bool // it is the first refusal for a while
}

// turn decides which transactions begin now and which are refused.
func (p *pace) turn(now time.Time) (d decision) {
	p.mu.Lock()
	defer p.mu.Unlock()
	since := now.Sub(p.turned)
	p.turned, p.late = now, max(0, since-paceTurn)
	p.look(now)
	p.makeRoom(since.Seconds())
	for ; p.queued > 0 && (p.room >= 1 || p.bound == 0); p.room-- {
		d.begin = append(d.begin, p.next())
	}
	if d.refuse = p.refuse(now); len(d.refuse) > 0 {
		d.overload = now.Sub(p.reported) > paceReport
		p.reported = now
	}
	if d.more = p.queued > 0; !d.more {
		clear(p.lines)
		p.late = 0 // nobody measures it any more
	}
	return d
}

// makeRoom counts how many more may begin, some seconds after the last turn.
func (p *pace) makeRoom(since float64) {
	aim := p.bound / paceAim
	if p.delay <= aim {
		p.probe *= 1 + 2*since
	} else {
		p.probe = alwaysBegun
	}
	part := max(0, 2-float64(p.delay)/float64(max(1, aim)))
	p.room = min(p.room, paceRoom) + max(part*p.freed+p.probe*since, pacePart*p.most*min(since, 4*paceTurn.Seconds()))
	p.freed = 0
}

// next takes the transaction whose turn it is.
func (p *pace) next() beginning {
	var first *line
	for _, l := range p.lines {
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

// refuse takes those that have waited for too long, and, in an overload, the first of those for whom there is no room.
func (p *pace) refuse(now time.Time) (refused []beginning) {
	patience, share := p.bound, p.queued
	switch {
	case p.calm(now) && p.pause > p.bound: // it catches up
		patience = 2 * p.pause
	case !p.calm(now), p.overtaken(now):
		share = p.share()
	}
	for from, l := range p.lines {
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

// share is how many may wait in a line while the server is overloaded: all together as many as end while requests wait as they do
// in a busy server.
func (p *pace) share() int { return max(3, int(p.endsIn(p.bound/paceAim))/max(1, len(p.lines))) }

// overtaken tells whether so many wait that the last would wait for longer than the bound.
func (p *pace) overtaken(now time.Time) bool {
	return now.Sub(p.since) > p.bound/3 && float64(p.queued) > p.endsIn(p.bound)
}
