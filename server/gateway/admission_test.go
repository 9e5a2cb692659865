package gateway

import (
	"container/heap"
	"math/rand/v2"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
)

// workload describes the load that one application generates, and collects the results.
type workload struct {
	application string
	java        bool                           // the client does not retry a refused begin
	rate        func(at time.Duration) float64 // transactions per second; nil if only callers or burst generate load
	burst       int                            // number of transactions that arrive together after five seconds
	callers     int                            // number of callers that each begin a transaction when their previous one has ended
	completed   []timing
	refused     []time.Duration
}

// timing holds the time at which a transaction was requested, and its latency until the last response.
type timing struct{ requestedAt, latency time.Duration }

// serverModel describes a simulated server that handles one request at a time, in order of arrival.
type serverModel struct {
	cost           time.Duration                              // CPU time of a transaction, spread over its four requests
	storeCost      time.Duration                              // the store's time for a transaction; the store works in parallel
	storeDownUntil func(at time.Duration) time.Duration       // returns the time until which the store does not respond
	storeLatency   func(at time.Duration) time.Duration       // returns the network latency of the store's responses
	stalledUntil   func(at, used time.Duration) time.Duration // returns the time until which the server stalls, given the CPU time used so far
	thinkTime      time.Duration                              // the clients' pause before each further request
}

// refusalCost is the cost of a refused begin, as a fraction of the cost of a whole transaction.
const refusalCost = 0.05

// event is a step of the simulation that is scheduled for the time at.
type event struct {
	at            time.Duration
	kind          int
	workload      *workload
	requestedAt   time.Duration // when the transaction was requested
	arrivedAt     time.Duration // when this request arrived
	requestNumber int           // number of the request within its transaction, from 1; 0 for a begin that is refused or queued
	admitted      bool          // the begin was queued and has now been admitted
}

// Kinds of event.
const (
	eventWanted     = iota // a client wants a new transaction
	eventArrival           // a request reaches the server
	eventServerFree        // the server has finished its work on a request
	eventAnswered          // the response to a request is ready
	eventTick              // admission control ticks
)

type events []event

func (e events) Len() int           { return len(e) }
func (e events) Less(i, j int) bool { return e[i].at < e[j].at }
func (e events) Swap(i, j int)      { e[i], e[j] = e[j], e[i] }
func (e *events) Push(x any)        { *e = append(*e, x.(event)) }
func (e *events) Pop() any {
	last := (*e)[len(*e)-1]
	*e = (*e)[:len(*e)-1]
	return last
}

// simulation is the state of a running serverModel.
type simulation struct {
	serverModel
	admission   *admissionControl
	end         time.Duration
	random      *rand.Rand
	next        events
	waiting     []event
	busy        bool
	now         time.Duration
	cpuUsed     time.Duration // CPU time used so far
	storeFreeAt time.Duration // when the store will have written its queue
}

func at(d time.Duration) time.Time { return time.Unix(1000, 0).Add(d) }

// serve simulates the workloads. They request transactions until end, and all transactions that began are completed.
func (m serverModel) serve(bound, end time.Duration, all ...*workload) {
	s := &simulation{serverModel: m, end: end, random: rand.New(rand.NewPCG(1, 2))}
	s.admission = newAdmissionControl(bound, s.storeDelay)
	s.admission.configure(bound, 16_384)
	for _, o := range all {
		for range o.callers {
			s.add(event{at: time.Duration(s.random.Int64N(int64(time.Second))), kind: eventWanted, workload: o})
		}
		for range o.burst {
			const when = 5 * time.Second
			s.add(event{at: when, kind: eventArrival, workload: o, requestedAt: when, arrivedAt: when, requestNumber: 1})
		}
		if o.rate != nil {
			s.want(o, 0)
		}
	}
	for s.next.Len() > 0 {
		e := heap.Pop(&s.next).(event)
		s.now = e.at
		switch e.kind {
		case eventWanted:
			if e.workload.rate != nil {
				s.want(e.workload, e.at)
			}
			s.add(event{at: e.at, kind: eventArrival, workload: e.workload, requestedAt: e.at, arrivedAt: e.at, requestNumber: 1})
		case eventArrival:
			s.waiting = append(s.waiting, e)
			s.work(e.at)
		case eventServerFree:
			s.busy = false
			s.work(e.at)
		case eventAnswered:
			s.answer(e)
		case eventTick:
			s.tick(e)
		}
	}
}

// storeDelay returns the time that the store needs for its queue.
func (s *simulation) storeDelay() time.Duration {
	if s.storeCost == 0 {
		return 0
	}
	return max(0, s.storeFreeAt-s.now)
}

func (s *simulation) add(e event) { heap.Push(&s.next, e) }

func (s *simulation) want(o *workload, after time.Duration) {
	if at := after + time.Duration(s.random.ExpFloat64()/o.rate(after)*float64(time.Second)); at < s.end {
		s.add(event{at: at, kind: eventWanted, workload: o})
	}
}

// work makes the server handle the next request, unless it is busy.
func (s *simulation) work(now time.Duration) {
	if s.busy || len(s.waiting) == 0 {
		return
	}
	s.busy = true
	e := s.waiting[0]
	s.waiting = s.waiting[1:]
	if s.stalledUntil != nil {
		now = s.stalledUntil(now, s.cpuUsed)
	}
	cost := s.cost / 4
	if !e.admitted && e.requestNumber > 0 {
		s.admission.recordRead(now-e.arrivedAt, at(now))
	}
	if e.requestNumber == 1 && !e.admitted {
		held := e
		switch s.admission.admit(origin{e.workload.application, !e.workload.java}, at(now), func(now bool) { s.begin(held, now) }) {
		case admitNow:
		case admitRefused:
			s.refuse(e)
			e.requestNumber = 0
		case admitQueuedFirst:
			s.add(event{at: now + admitInterval, kind: eventTick})
			e.requestNumber = 0
		default:
			e.requestNumber = 0
		}
	}
	if e.requestNumber == 0 {
		cost = time.Duration(float64(s.cost) * refusalCost / 2) // Reading the begin costs one half, and refusing or admitting it the other.
	}
	s.cpuUsed += cost
	s.add(event{at: now + cost, kind: eventServerFree})
	if e.requestNumber == 0 {
		return
	}
	if e.requestNumber > 1 {
		s.admission.requestStarted()
	}
	s.storeFreeAt = max(s.storeFreeAt, now+cost) + s.storeCost/4
	if s.storeDownUntil != nil {
		s.storeFreeAt = s.storeDownUntil(s.storeFreeAt)
	}
	done := s.storeFreeAt
	if s.storeLatency != nil {
		done += s.storeLatency(now)
	}
	s.add(event{at: done, kind: eventAnswered, workload: e.workload, requestedAt: e.requestedAt, arrivedAt: e.arrivedAt, requestNumber: e.requestNumber})
}

// tick runs one tick of admission control, which admits or refuses queued begins.
func (s *simulation) tick(e event) {
	if s.stalledUntil != nil {
		if until := s.stalledUntil(e.at, s.cpuUsed); until > e.at {
			s.add(event{at: until, kind: eventTick})
			return
		}
	}
	d := s.admission.tick(at(e.at))
	for _, b := range d.admitted {
		b.start(true)
	}
	for _, b := range d.refused {
		b.start(false)
	}
	if d.stillQueued {
		s.add(event{at: e.at + admitInterval, kind: eventTick})
	}
	s.work(e.at)
}

// begin continues a transaction whose begin was queued, and has now been admitted or refused.
func (s *simulation) begin(e event, admitted bool) {
	e.arrivedAt = s.now
	e.admitted = admitted
	if !admitted {
		e.requestNumber = 0
		s.refuse(e)
	}
	s.waiting = slices.Insert(s.waiting, 0, e)
}

// refuse records a refusal. If the workload has callers, the refused caller retries after the backoff.
func (s *simulation) refuse(e event) {
	e.workload.refused = append(e.workload.refused, e.requestedAt)
	if e.workload.callers > 0 && s.now < s.end {
		s.add(event{at: s.now + busyBackoff, kind: eventWanted, workload: e.workload})
	}
}

func (s *simulation) answer(e event) {
	if e.requestNumber > 1 {
		s.admission.requestDone(e.at-e.arrivedAt, at(e.at), e.requestNumber == 4)
	}
	if e.requestNumber == 4 {
		e.workload.completed = append(e.workload.completed, timing{e.requestedAt, e.at - e.requestedAt})
		if e.workload.callers > 0 && e.at < s.end {
			s.add(event{at: e.at, kind: eventWanted, workload: e.workload})
		}
		return
	}
	s.add(event{at: e.at + s.thinkTime, kind: eventArrival, workload: e.workload, requestedAt: e.requestedAt, arrivedAt: e.at + s.thinkTime, requestNumber: e.requestNumber + 1})
}

// quantile returns the q-quantile of the latencies of the transactions that were requested between from and to.
func (o *workload) quantile(q float64, from, to time.Duration) time.Duration {
	var all []time.Duration
	for _, t := range o.completed {
		if t.requestedAt >= from && t.requestedAt < to {
			all = append(all, t.latency)
		}
	}
	slices.Sort(all)
	return all[int(q*float64(len(all)-1))]
}

// rises returns a rate that changes from before to after at two seconds.
func rises(before, after float64) func(time.Duration) float64 {
	return func(at time.Duration) float64 {
		if at < 2*time.Second {
			return before
		}
		return after
	}
}

func steadily(rate float64) func(time.Duration) float64 { return rises(rate, rate) }

// cpuQuota models a CPU limit: in each period, the server stalls once it has used the CPU time part.
func cpuQuota(period, part time.Duration) func(at, used time.Duration) time.Duration {
	var in, before time.Duration
	return func(at, used time.Duration) time.Duration {
		if at/period > in {
			in, before = at/period, used
		}
		if used-before < part {
			return at
		}
		in, before = in+1, used
		return in * period
	}
}

// pause models a stall of the given length that starts after five seconds.
func pause(length time.Duration) func(at time.Duration) time.Duration {
	return func(at time.Duration) time.Duration {
		if at > 5*time.Second && at < 5*time.Second+length {
			return 5*time.Second + length
		}
		return at
	}
}

const testBound = 150 * time.Millisecond

// A server that gets three times the load that it can handle must keep its throughput. From the start, the admitted
// transactions must be nearly as fast as usual. An application with a small load must be served almost completely.
func TestThreeTimesTooMuch(t *testing.T) {
	for _, test := range []struct {
		name   string
		server serverModel
		most   float64 // transactions a second
		greedy int     // applications
		times  float64
	}{
		{"a quick server", serverModel{cost: 400 * time.Microsecond}, 2500, 1, 3},
		{"a slow server", serverModel{cost: 4 * time.Millisecond}, 250, 1, 3},
		{"many applications", serverModel{cost: time.Millisecond}, 1000, 20, 3},
		{"short pieces of processor time", serverModel{cost: 400 * time.Microsecond, stalledUntil: cpuQuota(10*time.Millisecond, 2*time.Millisecond)}, 500, 1, 3},
		{"long pieces of processor time", serverModel{cost: 400 * time.Microsecond, stalledUntil: cpuQuota(100*time.Millisecond, 20*time.Millisecond)}, 500, 1, 3},
		{"slow clients", serverModel{cost: time.Millisecond, thinkTime: 50 * time.Millisecond}, 1000, 1, 3},
		{"very slow clients", serverModel{cost: time.Millisecond, thinkTime: 200 * time.Millisecond}, 1000, 1, 3},
		{"a slow store", serverModel{cost: 500 * time.Microsecond, storeCost: 2 * time.Millisecond}, 500, 1, 3},
		{"slightly too much", serverModel{cost: time.Millisecond}, 1000, 1, 1.2},
	} {
		t.Run(test.name, func(t *testing.T) {
			modest := &workload{application: "modest", rate: steadily(test.most / 50)}
			all := []*workload{modest}
			for i := range test.greedy {
				each := test.most / float64(test.greedy)
				all = append(all, &workload{application: strconv.Itoa(i), rate: rises(each/2, each*test.times)})
			}
			const end = 12 * time.Second
			test.server.serve(testBound, end, all...)
			ended := 0
			for _, o := range all {
				for _, t := range o.completed {
					if at := t.requestedAt + t.latency; at > 2*time.Second && at <= end {
						ended++
					}
				}
				clients := 3 * test.server.thinkTime
				assert.Less(t, o.quantile(0.5, 2*time.Second, end), clients+150*time.Millisecond, o.application)
				assert.Less(t, o.quantile(0.99, 2*time.Second, end), clients+220*time.Millisecond, o.application)
			}
			refused := test.most * max(0, test.times-1) * refusalCost // the capacity that is spent on refusals
			assert.Greater(t, float64(ended), 0.9*(test.most-refused)*10)
			assert.LessOrEqual(t, len(modest.refused), len(modest.completed)/20)
		})
	}
}

// A server must refuse nothing if it is merely busy, or slow for a reason other than overload.
func TestNoOverload(t *testing.T) {
	const end = 12 * time.Second
	const quick, slow = time.Millisecond, 10 * time.Millisecond
	nearby := func(time.Duration) time.Duration { return 5 * time.Millisecond }
	for _, test := range []struct {
		name   string
		server serverModel
		bound  time.Duration
		load   workload
	}{
		{"busy", serverModel{cost: quick}, testBound, workload{rate: steadily(800)}},
		{"very busy", serverModel{cost: quick}, testBound, workload{rate: steadily(950)}},
		{"after idle seconds", serverModel{cost: quick}, testBound, workload{rate: rises(5, 800)}},
		{"a burst of 300", serverModel{cost: 400 * time.Microsecond}, testBound, workload{burst: 300}},
		{"without a bound", serverModel{cost: slow}, 0, workload{rate: steadily(300)}},
		{"few may always begin", serverModel{cost: 4 * slow}, testBound, workload{rate: steadily(30)}},
		{"callers", serverModel{cost: quick}, testBound, workload{callers: 100}},
		{"the store stands still", serverModel{cost: quick, storeLatency: nearby, storeDownUntil: pause(time.Second)}, testBound, workload{rate: steadily(500)}},
		{"the store stands still for long", serverModel{cost: quick, storeLatency: nearby, storeDownUntil: pause(3 * time.Second)}, testBound, workload{rate: steadily(500)}},
		{"the server stands still", serverModel{cost: quick, stalledUntil: func(at, _ time.Duration) time.Duration { return pause(time.Second)(at) }}, testBound, workload{rate: steadily(500)}},
		{"the server stands still for long", serverModel{cost: quick, stalledUntil: func(at, _ time.Duration) time.Duration { return pause(3 * time.Second)(at) }}, testBound, workload{rate: steadily(500)}},
		{"a distant store", serverModel{cost: quick, storeLatency: func(time.Duration) time.Duration { return 300 * time.Millisecond }}, testBound, workload{rate: steadily(800)}},
		{"a store that moves away", serverModel{cost: quick, storeLatency: func(at time.Duration) time.Duration { return time.Duration(rises(1, 300)(at)) * time.Millisecond }}, testBound, workload{rate: steadily(800)}},
		{"a quota of processor time", serverModel{cost: 400 * time.Microsecond, stalledUntil: cpuQuota(100*time.Millisecond, 20*time.Millisecond)}, testBound, workload{rate: steadily(400)}},
	} {
		t.Run(test.name, func(t *testing.T) {
			test.load.application = "busy"
			test.server.serve(test.bound, end, &test.load)
			assert.Empty(t, test.load.refused)
		})
	}
}

// A single request may take long because it waits for a row or a service. This must not count as a stall, which would
// make begins wait longer in an overload.
func TestOverloadAfterALongRequest(t *testing.T) {
	p := newAdmissionControl(testBound, func() time.Duration { return time.Hour })
	p.requestStarted()
	p.requestDone(3*time.Second, at(3*time.Second), true)
	for range 1000 {
		p.admit(origin{"busy", true}, at(3*time.Second), nil)
	}
	refused := 0
	for after := admitInterval; after <= 2*testBound; after += admitInterval {
		refused += len(p.tick(at(3*time.Second + after)).refused)
	}
	assert.Greater(t, refused, 900)
}

// The clock jumps when a machine is suspended or its time is set. Data that is read then seems to have waited for
// hours. If the server is overloaded afterwards, it must still refuse begins.
func TestOverloadAfterALeapOfTheClock(t *testing.T) {
	p := newAdmissionControl(testBound, func() time.Duration { return time.Hour })
	p.recordRead(0, at(0))
	p.recordRead(10*time.Hour, at(10*time.Hour))
	refused := 0
	for after := time.Duration(0); after < 12*time.Second; after += admitInterval {
		now := at(10*time.Hour + after)
		for range 10 {
			p.admit(origin{"busy", true}, now, nil)
		}
		refused += len(p.tick(now).refused)
	}
	assert.Positive(t, refused)
}

// Java clients do not retry, so a burst or stall that ends within seconds must not fail their begins.
func TestJavaWaitsOutBurstsAndStalls(t *testing.T) {
	quick := serverModel{cost: time.Millisecond}
	slowStore := serverModel{cost: 500 * time.Microsecond, storeCost: 4 * time.Millisecond}
	stalls := func(d time.Duration) serverModel {
		return serverModel{cost: time.Millisecond, stalledUntil: func(at, _ time.Duration) time.Duration { return pause(d)(at) }}
	}
	spikes := func(at time.Duration) float64 {
		if at/time.Second%6 == 2 {
			return 3000
		}
		return 300
	}
	for name, test := range map[string]struct {
		server serverModel
		load   workload
	}{
		"a burst on an idle server":         {quick, workload{burst: 3000}},
		"a burst on a busy server":          {quick, workload{burst: 2000, rate: steadily(700)}},
		"a burst on a slow store":           {slowStore, workload{burst: 1000}},
		"a burst of long transactions":      {serverModel{cost: time.Millisecond, thinkTime: 2 * time.Second}, workload{burst: 2000}},
		"seconds with three times too much": {quick, workload{rate: spikes}},
		"many threads":                      {slowStore, workload{callers: 500}},
		"a short stall":                     {stalls(140 * time.Millisecond), workload{rate: steadily(900)}},
		"a long stall":                      {stalls(3 * time.Second), workload{rate: steadily(900)}},
		"a stall of the store":              {serverModel{cost: time.Millisecond, storeCost: time.Millisecond, storeDownUntil: pause(2 * time.Second)}, workload{rate: steadily(100)}},
	} {
		t.Run(name, func(t *testing.T) {
			test.load.java = true
			test.server.serve(testBound, 12*time.Second, &test.load)
			assert.Zero(t, len(test.load.refused))
		})
	}
}

// In a lasting overload, the begins of Java clients are refused too. Other applications must not wait behind their
// backlog.
func TestJavaInALastingOverload(t *testing.T) {
	const settled, end = 12 * time.Second, 20 * time.Second
	greedy := &workload{application: "greedy", java: true, rate: rises(500, 3000)}
	modest := &workload{application: "modest", rate: steadily(20)}
	serverModel{cost: time.Millisecond}.serve(testBound, end, greedy, modest)
	assert.NotEmpty(t, greedy.refused)
	assert.Less(t, greedy.quantile(1, 0, end), longestBurst)
	assert.Less(t, greedy.quantile(0.99, settled, end), 220*time.Millisecond)
	assert.Less(t, modest.quantile(0.9, 0, end), 220*time.Millisecond)
}
