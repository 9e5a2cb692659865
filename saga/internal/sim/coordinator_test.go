package sim

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/server/coordinator"
	"github.com/qiao-tx/qiao/server/txn"
	"github.com/qiao-tx/qiao/storage"
	"github.com/qiao-tx/qiao/storage/memory"
)

// pollEvery is the period of the coordinator's due-loop. The scheduler runs that loop, so that it can suspend the loop
// during a leap.
const pollEvery = 400 * time.Millisecond

// transaction holds the state that the coordinator has stored for a global transaction.
type transaction struct {
	// requestedAt is the time at which the begin was requested.
	requestedAt time.Time
	key         string
	status      protocol.GlobalStatus
	finished    bool
}

func (w *world) transaction(xid string) *transaction {
	if w.transactions[xid] == nil {
		w.transactions[xid] = &transaction{}
	}
	return w.transactions[xid]
}

// startCoordinator starts a coordinator on the store that the previous coordinator has left behind.
func (w *world) startCoordinator() {
	ctx := context.Background()
	w.coordinatorStops = make(chan struct{})
	c, err := coordinator.New(ctx, coordinator.Config{
		Store: observedStore{w.store, w}, Sole: true, IDKey: new([16]byte),
		Dispatcher: dispatcher{w, w.coordinatorStops}, Recorder: w.history, Address: "tc:8091",
		Machine: txn.Machine{RetryMaxMillis: w.plan.retryMax.Milliseconds()},
	})
	if err != nil {
		w.fail("simulator", "start the coordinator: %v", err)
	} else if err := c.Resume(ctx); err != nil {
		w.fail("simulator", "start the coordinator: %v", err)
	}
	w.coordinator = c
}

func (w *world) stopCoordinator() {
	if w.coordinator != nil {
		close(w.coordinatorStops)
		w.coordinator.Close()
	}
	w.coordinator = nil
}

func (w *world) pollCoordinator() {
	if w.leaping.Load() {
		w.afterLeap = append(w.afterLeap, w.pollCoordinator)
		return
	}
	if w.coordinator != nil {
		if err := w.coordinator.Poll(context.Background()); err != nil {
			w.fail("simulator", "poll the coordinator: %v", err)
		}
	}
	w.after(pollEvery+w.latency(), w.pollCoordinator)
}

// observedStore is the coordinator's store. It notifies the world of the coordinator's decisions.
type observedStore struct {
	*memory.Store
	w *world
}

func (s observedStore) Submit(b *storage.Batch, done func(error)) error {
	err := s.Store.Submit(b, done)
	if err == nil && (b.Global != nil || b.Finish != nil) {
		xid := b.XID
		s.w.post(named("stored "+xid), func() { s.w.transactionChanged(xid) })
	}
	return err
}

func (w *world) transactionChanged(xid string) {
	s, err := w.store.Load(context.Background(), xid)
	t := w.transaction(xid)
	if err != nil || !s.Exists() || t.status == txn.Status(&s) {
		return
	}
	t.status = txn.Status(&s)
	t.finished = s.Finished()
	if !t.finished {
		t.key = s.Global.BusinessKey()
	}
	w.note("coordinator", "has %s (%s) as %v", t.key, xid[len(xid)-4:], t.status)
	i := w.instances[xid]
	switch {
	case i == nil:
	case t.status == protocol.StatusRollbacking:
		i.order.rolledBack = true
	case t.status == protocol.StatusTimeoutRollbacking && time.Until(i.order.deadline) > time.Millisecond:
		w.saw("the coordinator times out early")
		if !w.plan.shortTimeouts {
			w.fail("undone early", "the coordinator times %s out %s before its deadline", t.key, span(time.Until(i.order.deadline)))
		}
	}
}

var (
	errNoReplica  = errors.New("no replica is connected")
	errUnanswered = errors.New("no answer in time")
)

// dispatcher implements coordinator.Dispatcher and coordinator.Inquirer. It may send a request to any replica.
type dispatcher struct {
	w     *world
	stops <-chan struct{}
}

func (d dispatcher) Inquire(q ext.Inquiry, clientID string) ext.Report {
	select {
	case <-d.stops: // The coordinator has stopped, but a select in the caller may still have chosen this call at random.
		return ext.Report{}
	default:
	}
	reports := make(chan ext.Report, 1)
	d.Send(q.Resource, clientID, txn.SameApplication, q.Message(1), 5*time.Second, func(m protocol.Message, _ error) {
		report, _ := ext.ParseReport(m)
		reports <- report
	})
	select {
	case report := <-reports:
		return report
	case <-d.stops:
		return ext.Report{}
	}
}

func (d dispatcher) Send(_, _ string, _ txn.Reach, request protocol.Message, timeout time.Duration, done func(protocol.Message, error)) {
	w := d.w
	var once sync.Once
	answer := func(m protocol.Message, err error) { once.Do(func() { done(m, err) }) }
	w.post(func() string { return fmt.Sprint("send ", request) }, func() {
		var connected []*process
		for _, p := range w.processes {
			if p.connected && !p.dead() && w.coordinatorOutage.affecting(p) == nil {
				connected = append(connected, p)
			}
		}
		if len(connected) == 0 {
			answer(nil, errNoReplica)
			return
		}
		p := connected[0]
		if !w.plan.sticky || p.replaced {
			p = pick(w.scheduler, connected...)
		}
		w.after(timeout, func() { answer(nil, errUnanswered) })
		go p.handle(request, answer)
	})
}

// handle carries out a phase-two request.
func (p *process) handle(request protocol.Message, answer func(protocol.Message, error)) {
	w := p.world
	name := func() string { return fmt.Sprint("phase two ", request) }
	if !p.turn(name) {
		return
	}
	if _, inquires := ext.ParseInquiry(request); inquires {
		if response := p.resources.Handle(p.life, request); p.turn(name) {
			answer(response, nil)
		}
		return
	}
	verb := "commit"
	order := protocol.BranchOrder{}
	switch r := request.(type) {
	case *protocol.BranchCommit:
		order = r.BranchOrder
	case *protocol.BranchRollback:
		verb = "roll back"
		order = r.BranchOrder
	}
	key := w.transaction(order.XID).key
	w.note(p, "is asked to %s %s, which is %s", verb, key, order.ApplicationData)
	accepts := p.mustAccept(w.instances[order.XID])
	ctx, cancel := context.WithTimeout(p.life, phaseTwoTimeout)
	defer cancel()
	response := p.resources.Handle(ctx, request)
	if !p.turn(name) {
		return
	}
	var outcome protocol.BranchOutcome
	switch r := response.(type) {
	case *protocol.BranchCommitResult:
		outcome = r.BranchOutcome
	case *protocol.BranchRollbackResult:
		outcome = r.BranchOutcome
		byOperator := order.ApplicationData == protocol.StatusRollbacking.String() || order.ApplicationData == protocol.StatusRollbackRetrying.String()
		if byOperator && accepts() {
			w.accept(w.instances[order.XID].order)
		}
	}
	w.note(p, "answers %v for %s", outcome.Status, key)
	if w.coordinatorOutage.affecting(p) == nil && !w.faultHappens(w.plan.lostAnswers) {
		answer(response, nil)
	}
}
