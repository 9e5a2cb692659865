package sim

import (
	"strconv"
	"time"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/server/coordinator"
)

// transaction is one transaction manager with its one global transaction: money
// moves between participants, so whatever happens the sum stays.
type transaction struct {
	w      *world
	number int
	// qiao: the client is one of ours; else it is Java's.
	qiao  bool
	saga  bool
	steps []step
	// parallel: it calls all services at once.
	parallel bool
	// wants is how it ends when all steps succeed; undecided means that the
	// client dies before it says.
	wants decision
	xid   string
	// over: the client has nothing left to do.
	over bool
	// late counts the requests that it will repeat after a long while.
	late int
	// knows is nil unless it takes receipts.
	knows *knowledge
}

// step is one call of a service.
type step struct {
	at    participant
	row   int
	delta int64
}

func newTransaction(w *world, number int) *transaction {
	t := &transaction{w: w, number: number, qiao: w.rng.IntN(2) == 0, saga: w.rng.IntN(8) == 0, parallel: w.rng.IntN(4) == 0}
	for range w.rng.IntN(2) + 1 {
		amount := w.rng.Int64N(50) + 1
		t.steps = append(t.steps, t.step(-amount), t.step(amount))
	}
	switch n := w.rng.IntN(20); {
	case n < 16:
		t.wants = commit
	case n < 19:
		t.wants = rollback
	}
	return t
}

// beginAnother is a transaction that begins now.
func beginAnother(w *world) *transaction {
	t := newTransaction(w, len(w.transactions))
	t.begin()
	return t
}

func (t *transaction) step(delta int64) step {
	p := t.w.services[t.w.rng.IntN(len(t.w.services))]
	return step{at: p, row: t.w.rng.IntN(t.w.plan.Rows), delta: delta}
}

func (t *transaction) caller() coordinator.Caller {
	return coordinator.Caller{
		ClientID: "tm:10.0.2.1:" + strconv.Itoa(40000+t.number), ApplicationID: "tm", Group: "default", Qiao: t.qiao,
	}
}

func (t *transaction) begin() {
	name := "transfer"
	if t.saga {
		name = sagaName
	}
	m := &protocol.GlobalBegin{Name: name, TimeoutMillis: int32(t.w.between(1_000, 10_000))}
	if t.w.rush != nil {
		m.TimeoutMillis = int32(2 * rushWait.Milliseconds())
	}
	if t.keepsAlive() {
		m.TimeoutMillis += int32(2 * ext.GoneAfter.Milliseconds())
	}
	head := ext.Begin{KeepAlive: t.keepsAlive()}.Head()
	t.w.call(call{request: request{from: t.caller(), message: m, head: head}, tries: 3}, func(answer protocol.Message) {
		r, _ := answer.(*protocol.GlobalBeginResult)
		if r == nil || r.Code != protocol.ResultSuccess {
			t.over = true
			return
		}
		t.xid = r.XID
		if t.keepsAlive() {
			t.keepAlive()
		}
		if t.w.plan.Receipts && t.qiao && !t.saga && t.w.rush == nil {
			t.takeReceipts()
		}
		if !t.saga && t.w.chance(0.1) {
			t.status()
		}
		switch {
		case t.saga:
			t.report()
		case t.parallel:
			t.together()
		default:
			t.next(0)
		}
	})
}

// next calls the service of step i, and after the last one decides.
func (t *transaction) next(i int) {
	if i == len(t.steps) {
		if t.keepsAlive() {
			t.linger()
		} else {
			t.decide(t.wants)
		}
		return
	}
	t.work(t.steps[i], func(ok bool) {
		if ok {
			t.next(i + 1)
		} else {
			t.decide(rollback)
		}
	})
}

// together calls all services at once, and decides after the first failure or the last
// success.
func (t *transaction) together() {
	left := len(t.steps)
	for _, s := range t.steps {
		t.work(s, func(ok bool) {
			switch {
			case left == 0:
			case !ok:
				left = 0
				t.decide(rollback)
			default:
				if left--; left == 0 {
					t.decide(t.wants)
				}
			}
		})
	}
}

// work calls a service; finish learns once whether it did its part in time.
func (t *transaction) work(s step, finish func(ok bool)) {
	if t.knows != nil {
		t.workWithReceipt(s, finish)
	} else {
		t.invoke(s, "", finish)
	}
}

// invoke is one attempt at work, whose branch gets the mark.
func (t *transaction) invoke(s step, mark string, finish func(ok bool)) {
	open := true
	once := func(ok bool) {
		if open {
			open = false
			finish(ok)
		}
	}
	if t.w.rush == nil {
		t.w.after(5*time.Second, func() { once(false) })
	}
	run := func() {
		if s.at.running() {
			s.at.work(scope{t.xid, t.qiao, mark}, s.row, s.delta, func(ok bool) { t.w.deliver(true, func() { once(ok) }) })
		}
	}
	if t.qiao && t.w.plan.Claims {
		t.deliverClaimed(s.at, run)
	} else {
		t.w.deliver(true, run)
	}
}

func (t *transaction) decide(d decision) {
	body := protocol.Global{XID: t.xid}
	switch d {
	case undecided:
		t.over = true
		return
	case commit:
		t.ask(&protocol.GlobalCommit{Global: body}, commit)
		if t.w.chance(0.1) { // a confused participant wants to roll back
			t.w.after(t.w.latency(), func() { t.ask(&protocol.GlobalRollback{Global: body}, rollback) })
		}
	case rollback:
		t.ask(&protocol.GlobalRollback{Global: body}, rollback)
	}
	if t.w.chance(0.3) {
		t.status()
	}
}

// status asks how the transaction stands.
func (t *transaction) status() {
	m := &protocol.GlobalStatusRequest{Global: protocol.Global{XID: t.xid}}
	t.w.call(call{tries: 1, request: request{from: t.caller(), message: m}}, func(protocol.Message) {})
}

func (t *transaction) ask(m protocol.Message, d decision) {
	t.w.truth.ask(t.xid, d)
	c := call{request: request{from: t.caller(), message: m}, tries: 3}
	if k := t.knows; k != nil && d == commit {
		c.head = ext.Commit{Receipt: &k.receipt, Checked: k.checked}.Head()
	}
	first := c
	first.first = func(m protocol.Message, head map[string]string) { t.w.truth.presumed(t.xid, m, head) }
	t.w.call(first, func(protocol.Message) { t.over = true })
	if t.w.chance(0.15) { // the answer was lost on the way to a client who comes back
		t.late++
		t.w.after(t.w.between(time.Second, 4*shortRetention), func() {
			t.w.call(c, func(protocol.Message) { t.late-- })
		})
	}
}

// call is a request that is repeated while no answer comes.
type call struct {
	request
	tries int
	// first, when not nil, gets the answer if the first request has one.
	first func(protocol.Message, map[string]string)
}

// patience is how long a client waits for one answer, beyond the wait that it has asked for.
const patience = 1500 * time.Millisecond

// call asks one node after the other; answered gets the first answer, or nil
// after the last try.
func (w *world) call(c call, answered func(protocol.Message)) {
	told := w.observe(c.message)
	w.try(c, func(m protocol.Message) {
		told(m)
		answered(m)
	})
}

func (w *world) try(c call, answered func(protocol.Message)) {
	if c.tries == 0 {
		answered(nil)
		return
	}
	c.tries--
	open, first := true, c.first
	c.first = nil
	w.nodes[w.rng.IntN(len(w.nodes))].request(c.request, func(m protocol.Message, head map[string]string) {
		if open {
			open = false
			if first != nil {
				first(m, head)
			}
			answered(m)
		}
	})
	w.after(patience+c.wait(), func() {
		if open {
			open = false
			w.try(c, answered)
		}
	})
}
