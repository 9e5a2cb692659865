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

// plan holds a world's settings and its selection of faults. A world does not use all faults at once, because few sagas
// would then get far.
type plan struct {
	flowTimeouts   []time.Duration
	machineTimeout time.Duration
	machines       []stateMachine
	noBranches     bool
	// shortTimeouts limits the coordinator's timeouts to 24.8 days, as in Seata.
	shortTimeouts bool
	// retryMax is the coordinator's longest back-off; zero is the default.
	retryMax time.Duration
	// sticky sends phase-two requests to the oldest replica, instead of a random replica.
	sticky      bool
	lostAnswers float64
	faults      []fault
	// awaitsOwners makes the world wait after the faults until every saga is run by its owner. Other worlds leap to the
	// next timer at once, which may find a saga in the middle of a takeover.
	awaitsOwners bool
	// handlesUnread gives the flows a handler for unread signals.
	handlesUnread bool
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
		handlesUnread:  seed%3 != 0,
	}
	if w.plan.machines[0].name == "trip" {
		w.plan.machines = append(w.plan.machines, flight)
	}
	for range 1 + w.IntN(4) {
		w.plan.faults = append(w.plan.faults, pick(s, faults...))
	}
	if isCrowded(seed) {
		// Frequent long latencies would make the slow log even slower, and frequent lost responses would excuse every
		// expired lease.
		s.slowness = min(s.slowness, 0.01)
		w.plan.lostAnswers = min(w.plan.lostAnswers, 0.005)
	}
	p := &w.plan
	w.note("plan", "time-outs %v and %v, short at the coordinator %v, no branches %v, longest retry %v, sticky %v, lost answers %v",
		p.flowTimeouts, p.machineTimeout, p.shortTimeouts, p.noBranches, p.retryMax, p.sticky, p.lostAnswers)
}

// order describes one saga: the work that it must do, and the events that the world has observed for it.
type order struct {
	key string
	// kind is the name of a flow or of a state machine. For a state machine, script is nil.
	kind    string
	script  *script
	timeout time.Duration
	// steps lists the steps that the saga performs if it succeeds.
	steps []string
	// optional lists the steps that may fail although the saga succeeds. A failed optional step must be undone.
	optional []string
	signals  []*signal
	// These are the probabilities of faults in the saga's calls.
	stepFailures, undoFailures, slowCalls float64

	// id, root, owner and deadline are set once the saga is in the log.
	id             string
	root           *instance
	owner          string
	deadline       time.Time
	serviceRecords []*serviceRecord
	// hasOwnerRow is set while the saga has a row in qiao_saga_owner. owner keeps the last node after that row is
	// deleted.
	hasOwnerRow bool

	// failed is set if a step has failed, or a wait has timed out.
	failed bool
	// askedToUndo is set if a user has requested a rollback or called Compensate. compensated is set only for
	// Compensate.
	askedToUndo, compensated bool
	// rolledBack is set if the coordinator has accepted an operator's rollback.
	rolledBack bool
	// accepted is set if a replica has accepted a request to undo the saga.
	accepted bool
	// forwards counts the calls of Forward that may still take effect. reversals counts the calls of Forward that have
	// ended a rollback.
	forwards, reversals int
	// reopened is set if Forward has continued the saga after an end that also ended its global transaction.
	reopened     bool
	hasSucceeded bool
}

type signal struct {
	name string
	// withheld is set if the signal is never sent.
	withheld     bool
	acknowledged time.Time
	// handled is set once OnUnreadSignal has succeeded for the signal.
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

// drawActions draws n random actions for a script. Only the outermost saga waits for signals.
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
		if w.chance(0.6) {
			a = o.newStep()
			a.Optional = true
			a.Retried = w.chance(0.5)
			o.optional = append(o.optional, a.Step)
			actions = append(actions, a)
		}
	}
	return actions
}

// drawWait returns a random duration for a timer or wait: either some seconds, or a large part of the saga's timeout.
func (w *world) drawWait(o *order) time.Duration {
	most := pick(w.scheduler, 20*time.Second, min(o.timeout*2/3, 2*month))
	return w.between(most/20, most).Round(time.Millisecond)
}
