package sim

import (
	"fmt"
	"slices"
	"time"
)

const (
	day   = 24 * time.Hour
	month = 31 * day
	year  = 365 * day
)

// plan is a world's settings and its mix of faults. With all faults at once few sagas would get far.
type plan struct {
	flowTimeouts   []time.Duration
	machineTimeout time.Duration
	machines       []stateMachine
	noBranches     bool
	// shortTimeouts: the coordinator holds only 24.8 days, as Seata's and earlier releases do.
	shortTimeouts bool
	// retryMax is the coordinator's longest back-off; zero is the default.
	retryMax time.Duration
	// sticky: phase-two requests go to the oldest replica instead of any.
	sticky      bool
	lostAnswers float64
	faults      []fault
	// awaitsOwners: after the faults, the world waits until every saga is run by its owner. Other worlds leap to the
	// next timer at once, which may find a saga in the middle of a takeover.
	awaitsOwners bool
	// preset2: the engines have preset 2 and a handler for unread signals, and some steps are retried or optional.
	preset2 bool
}

func (w *world) drawPlan(seed uint64) {
	s := w.scheduler
	s.slowness = pick(s, 0, 0.01, 0.1)
	w.plan = plan{
		flowTimeouts:   []time.Duration{pick(s, 2*time.Minute, time.Hour, 2*day), pick(s, 24*day, 30*day, 90*day), pick(s, year, 3*year, 10*year)},
		machineTimeout: pick(s, time.Minute, 30*time.Minute, 30*time.Minute, 40*day),
		machines:       []stateMachine{pick(s, machines...)},
		noBranches:     w.chance(0.2),
		shortTimeouts:  w.chance(0.3),
		retryMax:       pick(s, 0, 0, time.Second),
		sticky:         w.chance(0.3),
		lostAnswers:    pick(s, 0, 0, 0.005, 0.03),
		awaitsOwners:   isCrowded(seed) || seed%4 == 3,
		preset2:        seed%3 == 2,
	}
	if w.plan.machines[0].name == "trip" {
		w.plan.machines = append(w.plan.machines, flight)
	}
	for range 1 + w.IntN(4) {
		w.plan.faults = append(w.plan.faults, pick(s, faults...))
	}
	if isCrowded(seed) {
		// Frequent long latencies would add to the slow log, and frequent lost answers would excuse every lapsed lease.
		s.slowness = min(s.slowness, 0.01)
		w.plan.lostAnswers = min(w.plan.lostAnswers, 0.005)
	}
	p := &w.plan
	w.note("plan", "time-outs %v and %v, short at the coordinator %v, no branches %v, longest retry %v, sticky %v, lost answers %v",
		p.flowTimeouts, p.machineTimeout, p.shortTimeouts, p.noBranches, p.retryMax, p.sticky, p.lostAnswers)
}

// order is a saga: what it is to do, and what the world has seen of it.
type order struct {
	key string
	// kind names a flow or a machine. A machine has no script.
	kind    string
	script  *script
	timeout time.Duration
	// steps are those of a success.
	steps []string
	// optional are those of the steps that may fail in a success. They must then be undone.
	optional []string
	signals  []*signal
	// The probabilities of faults in its calls.
	stepFailures, undoFailures, slowCalls float64

	// id, root, owner and deadline are set once it is in the log.
	id       string
	root     *instance
	owner    string
	deadline time.Time
	books    []*entry
	// hasOwnerRow is whether qiao_saga_owner has its row now. owner keeps the last node after the row is deleted.
	hasOwnerRow bool

	// failed: a step has failed, or a wait has timed out.
	failed bool
	// askedToUndo: somebody has tried a rollback or Compensate. compensated: it was Compensate.
	askedToUndo, compensated bool
	// rolledBack: the coordinator has accepted an operator's rollback.
	rolledBack bool
	// accepted: a replica has accepted a request to undo it.
	accepted bool
	// forwards counts the calls of Forward that may still take effect, and reversals those that have ended a rollback.
	forwards, reversals int
	// reopened: Forward has continued it after an end that ends its transaction, too.
	reopened     bool
	hasSucceeded bool
}

type signal struct {
	name string
	// withheld: it is never sent.
	withheld     bool
	acknowledged time.Time
	// handled: OnUnreadSignal has succeeded for it.
	handled bool
}

func (o *order) signal(name string) *signal {
	return o.signals[slices.IndexFunc(o.signals, func(s *signal) bool { return s.name == name })]
}

func (w *world) order(key string) *order {
	return w.orders[slices.IndexFunc(w.orders, func(o *order) bool { return o.key == key })]
}

func (w *world) drawOrder() *order {
	s := w.scheduler
	o := &order{
		key:          fmt.Sprint("saga", len(w.orders)+1),
		stepFailures: pick(s, 0, 0, 0, 0.15, 0.4),
		undoFailures: pick(s, 0, 0, 0.4, 1),
		slowCalls:    pick(s, 0, 0.2, 0.6),
	}
	w.orders = append(w.orders, o)
	if w.chance(0.4) {
		m := w.plan.machines[0]
		o.kind = m.name
		o.steps = m.steps
		o.timeout = w.plan.machineTimeout
		if m.name == "transfer" && w.chance(0.3) {
			o.stepFailures = 1
		}
		w.note("plan", "%s is a %s", o.key, o.kind)
		return o
	}
	n := w.IntN(len(flows))
	o.kind = flows[n]
	o.timeout = w.plan.flowTimeouts[n]
	o.script = &script{Key: o.key, Halts: w.chance(0.2)}
	o.script.Actions = slices.Concat([]action{o.newStep()}, w.drawActions(o, 1+w.IntN(2), 0, true), []action{o.newStep()})
	w.note("plan", "%s is a %s: %v, halts %v", o.key, o.kind, o.script.Actions, o.script.Halts)
	return o
}

func (o *order) newStep() action {
	name := fmt.Sprint("step", len(o.steps)+1)
	o.steps = append(o.steps, name)
	return action{Step: name}
}

// drawActions draws a part of a script. Signals reach only the outermost saga.
func (w *world) drawActions(o *order, n, depth int, outermost bool) (actions []action) {
	for range n {
		var a action
		switch kind := w.IntN(10); {
		case kind < 2:
			a.Sleep = w.drawWait(o)
		case kind < 5 && outermost:
			a.Await = fmt.Sprint("signal", len(o.signals)+1)
			a.Within = pick(w.scheduler, 0, w.drawWait(o))
			o.signals = append(o.signals, &signal{name: a.Await, withheld: w.chance(0.25)})
		case kind == 5 && depth < 2, kind == 6 && depth == 0:
			a.Group = [][]action{w.drawActions(o, 1, depth+1, outermost), w.drawActions(o, 1+w.IntN(2), depth+1, outermost)}
		case kind == 7 && depth < 2:
			a.Nested = append([]action{o.newStep()}, w.drawActions(o, 1, depth+1, false)...)
		default:
			a = o.newStep()
		}
		actions = append(actions, a)
		if w.plan.preset2 && w.chance(0.6) {
			a = o.newStep()
			a.Optional = true
			a.Retried = w.chance(0.5)
			o.optional = append(o.optional, a.Step)
			actions = append(actions, a)
		}
	}
	return actions
}

// drawWait returns seconds, or a good part of the saga's time-out.
func (w *world) drawWait(o *order) time.Duration {
	most := pick(w.scheduler, 20*time.Second, min(o.timeout*2/3, 2*month))
	return w.between(most/20, most).Round(time.Millisecond)
}
