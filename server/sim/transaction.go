package sim

import (
	"strconv"
	"time"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/server/coordinator"
)

// transaction simulates a transaction manager that runs one global transaction. The transaction moves money between
// participants, so the total must stay the same whatever happens.
type transaction struct {
	w      *world
	number int
	// qiao is true for a Qiao client, and false for Seata's Java client.
	qiao  bool
	saga  bool
	steps []step
	// parallel is true if the client calls all services concurrently.
	parallel bool
	// repeatable is true if the client has asked for repeatable reads.
	repeatable bool
	// wants is the decision that the client requests if all steps succeed. undecided means that the client dies before
	// it requests one.
	wants decision
	xid   string
	// finished is true once the client has nothing left to do.
	finished bool
	// lateRequests counts the requests that the client will still repeat after a long delay.
	lateRequests int
	// view is nil unless the client collects receipts, the lists of work with which
	// its calls reply.
	view *initiatorView
}

// step is one call of a service.
type step struct {
	service participant
	row     int
	delta   int64
}

func newTransaction(w *world, number int) *transaction {
	t := &transaction{w: w, number: number, qiao: w.rng.IntN(2) == 0, saga: w.rng.IntN(8) == 0, parallel: w.rng.IntN(4) == 0}
	for range w.rng.IntN(2) + 1 {
		amount := w.rng.Int64N(50) + 1
		t.steps = append(t.steps, t.randomStep(-amount), t.randomStep(amount))
	}
	switch n := w.rng.IntN(20); {
	case n < 16:
		t.wants = commit
	case n < 19: // In the remaining case, wants stays undecided, and the client dies.
		t.wants = rollback
	}
	return t
}

// beginAnother creates a transaction and begins it immediately.
func beginAnother(w *world) *transaction {
	t := newTransaction(w, len(w.transactions))
	t.begin()
	return t
}

// randomStep returns a call that changes a random row of a random service by delta.
func (t *transaction) randomStep(delta int64) step {
	p := t.w.services[t.w.rng.IntN(len(t.w.services))]
	return step{service: p, row: t.w.rng.IntN(t.w.plan.Rows), delta: delta}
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
	timeoutMillis := int32(t.w.between(1_000, 10_000)) // The numbers are milliseconds, although between is typed for durations.
	m := &protocol.GlobalBegin{Name: name, TimeoutMillis: timeoutMillis}
	if t.w.rush != nil { // In the final test of the lock queue, no transaction may time out while it waits for rows.
		m.TimeoutMillis = int32(2 * rushWait.Milliseconds())
	}
	if t.keepsAlive() {
		m.TimeoutMillis += int32(2 * ext.GoneAfter.Milliseconds())
	}
	t.repeatable = t.hasRepeatableReads()
	head := ext.Begin{KeepAlive: t.keepsAlive(), Repeatable: t.repeatable}.Head()
	t.w.call(call{request: request{from: t.caller(), message: m, head: head}, tries: 3}, func(answer protocol.Message) {
		r, _ := answer.(*protocol.GlobalBeginResult)
		if r == nil || r.Code != protocol.ResultSuccess {
			t.finished = true
			return
		}
		t.xid = r.XID
		if t.keepsAlive() {
			t.keepAlive()
		}
		if t.w.plan.Receipts && t.qiao && !t.saga && t.w.rush == nil {
			t.startReceipt()
		}
		if !t.saga && t.w.chance(0.1) {
			t.queryStatus()
		}
		switch {
		case t.saga:
			t.endSaga()
		case t.parallel:
			t.runStepsInParallel()
		default:
			t.runSteps(0)
		}
	})
}

// runSteps calls the services of step i and the later steps one at a time, and then requests a decision.
func (t *transaction) runSteps(i int) {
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
			t.runSteps(i + 1)
		} else {
			t.decide(rollback)
		}
	})
}

// runStepsInParallel calls all services at once, and decides after the first failure or the last
// success.
func (t *transaction) runStepsInParallel() {
	left := len(t.steps)
	for _, s := range t.steps {
		t.work(s, func(ok bool) {
			switch {
			case left == 0: // A decision has already been requested.
			case !ok:
				left = 0
				t.decide(rollback)
			default:
				left--
				if left == 0 {
					t.decide(t.wants)
				}
			}
		})
	}
}

// work calls a service. It calls finish once, with true if the service has succeeded in time.
func (t *transaction) work(s step, finish func(ok bool)) {
	if t.view != nil {
		t.workWithReceipt(s, finish)
	} else {
		t.invoke(s, "", finish)
	}
}

// invoke makes one attempt to call a service. mark identifies this run of the
// service's handler, and is appended to the idempotency key of the branch's
// registration. It is empty without receipts.
func (t *transaction) invoke(s step, mark string, finish func(ok bool)) {
	// once is called for both the reply and the timeout, but only the first call counts.
	finished := false
	once := func(ok bool) {
		if !finished {
			finished = true
			finish(ok)
		}
	}
	if t.w.rush == nil {
		t.w.after(5*time.Second, func() { once(false) })
	}
	run := func() {
		if s.service.running() {
			in := scope{xid: t.xid, qiao: t.qiao, mark: mark}
			s.service.work(in, s.row, s.delta, func(ok bool) { t.w.deliver(true /* once */, func() { once(ok) }) })
		}
	}
	if t.qiao && t.w.plan.Claims {
		t.deliverClaimed(s.service, run) // The call may arrive twice, and the coordinator lets only one delivery run.
	} else {
		t.w.deliver(true /* once */, run)
	}
}

// decide requests the decision d from the coordinator. With undecided, the client dies instead.
func (t *transaction) decide(d decision) {
	body := protocol.Global{XID: t.xid}
	switch d {
	case undecided:
		t.finished = true
		return
	case commit:
		t.requestDecision(&protocol.GlobalCommit{Global: body}, commit)
		if t.w.chance(0.1) { // a confused participant wants to roll back
			t.w.after(t.w.latency(), func() { t.requestDecision(&protocol.GlobalRollback{Global: body}, rollback) })
		}
	case rollback:
		t.requestDecision(&protocol.GlobalRollback{Global: body}, rollback)
	}
	if t.w.chance(0.3) {
		t.queryStatus()
	}
}

// queryStatus queries the transaction's status. The response is checked when it leaves the node.
func (t *transaction) queryStatus() {
	m := &protocol.GlobalStatusRequest{Global: protocol.Global{XID: t.xid}}
	t.w.call(call{tries: 1, request: request{from: t.caller(), message: m}}, func(protocol.Message) {})
}

// requestDecision sends m, which requests the decision d. It sometimes repeats the request much later.
func (t *transaction) requestDecision(m protocol.Message, d decision) {
	t.w.checker.recordRequest(t.xid, d)
	c := call{request: request{from: t.caller(), message: m}, tries: 3}
	if k := t.view; k != nil && d == commit {
		c.head = ext.Commit{Receipt: &k.receipt, Checked: k.checked}.Head()
	}
	if t.repeatable && d == commit {
		t.w.checker.recordRequest(t.xid, rollback) // Such a request allows both decisions.
		c.head = ext.Commit{Receipt: &ext.Receipt{Transaction: xid.ID(t.xid)}, Checked: true, Repeatable: true}.Head()
	}
	first := c
	first.onFirstAttempt = func(m protocol.Message, head map[string]string) { t.w.checker.checkPresumedAbort(t.xid, m, head) }
	t.w.call(first, func(protocol.Message) { t.finished = true })
	if t.w.chance(0.15) { // The response was lost, and the client asks again much later.
		t.lateRequests++
		t.w.after(t.w.between(time.Second, 4*shortRetention), func() {
			t.w.call(c, func(protocol.Message) { t.lateRequests-- })
		})
	}
}

// call is a request that is retried until it gets a response, for at most tries attempts.
type call struct {
	request
	tries int
	// onFirstAttempt, if not nil, receives the response if it belongs to the first attempt.
	onFirstAttempt func(protocol.Message, map[string]string)
}

// clientTimeout is a client's timeout for one response, in addition to any lock wait that it has requested.
const clientTimeout = 1500 * time.Millisecond

// call sends a request to a random node, and retries after each timeout. answered receives the first response, or nil
// after the last attempt.
func (w *world) call(c call, answered func(protocol.Message)) {
	recordResponse := w.observe(c.message)
	w.attemptCall(c, func(m protocol.Message) {
		recordResponse(m)
		answered(m)
	})
}

// attemptCall makes one attempt of a call, and starts the next attempt if no response arrives in time.
func (w *world) attemptCall(c call, answered func(protocol.Message)) {
	if c.tries == 0 {
		answered(nil)
		return
	}
	c.tries--
	waiting := true
	first := c.onFirstAttempt
	c.onFirstAttempt = nil
	w.nodes[w.rng.IntN(len(w.nodes))].request(c.request, func(m protocol.Message, head map[string]string) {
		if waiting {
			waiting = false
			if first != nil {
				first(m, head)
			}
			answered(m)
		}
	})
	w.after(clientTimeout+c.wait(), func() {
		if waiting {
			waiting = false
			w.attemptCall(c, answered)
		}
	})
}
