package sim

import (
	"context"
	"database/sql/driver"
	"errors"
	"slices"
	"time"

	"github.com/qiao-tx/qiao/saga"
	"github.com/qiao-tx/qiao/saga/sagalog"
	"github.com/qiao-tx/qiao/server/operator"
)

// maxReturnDelay is how long after the end of its context a call may return. It allows for the simulator's latencies.
const maxReturnDelay = 2 * time.Second

// request calls the engine of a random replica, as a user would. Afterwards it calls then, with the turn and the call's
// error. The error is errDead if the process has died first.
func (w *world) request(o *order, description string, call func(context.Context, *process) error, then func(error)) {
	w.requestOn(w.anyReplica(), o, description, call, then)
}

// requestOn is like request, but calls the given replica. p is nil if no replica serves users.
func (w *world) requestOn(p *process, o *order, description string, call func(context.Context, *process) error, then func(error)) {
	if p == nil {
		then(errNoReplica)
		return
	}
	timeout := pick(w.scheduler, 2*time.Second, 10*time.Second)
	w.requests++
	go func() {
		name := named(description + o.key)
		err := errDead
		if p.turn(name) {
			w.note(p, "%s %s", description, o.key)
			err = p.callWithTimeout(description, timeout, call)
		}
		w.post(name, func() {
			w.requests--
			w.note(p, "%s %s returns: %s", description, o.key, errorText(err))
			then(err)
		})
	}()
}

// callWithTimeout makes a call, and checks that the call returns soon after its context ends.
func (p *process) callWithTimeout(description string, timeout time.Duration, call func(context.Context, *process) error) error {
	ctx, cancel := context.WithTimeout(p.life, timeout)
	defer cancel()
	began := time.Now()
	pauses := p.pauses
	err := call(ctx, p)
	if !p.turn(named(description)) {
		return errDead
	}
	if took := time.Since(began); took > timeout+maxReturnDelay && p.pauses == pauses {
		p.world.fail("late return", "%s takes %v with a context of %v", description, took, timeout)
	}
	return err
}

// start starts a saga. It may repeat the start with the same business key, up to the given number of attempts.
func (w *world) start(o *order, attempts int) {
	if !w.faultsStopped {
		w.startOn(w.anyReplica(), o, attempts)
	}
}

// startOn is like start, but makes the first attempt on the given replica.
func (w *world) startOn(p *process, o *order, attempts int) {
	w.requestOn(p, o, "Start", func(ctx context.Context, p *process) (err error) {
		options := saga.StartOptions{BusinessKey: o.key}
		switch {
		case o.kind == p.missingCode:
			err = saga.ErrNotRegistered
		case o.script != nil:
			_, err = p.flows[o.kind].Start(ctx, p.engine, *o.script, options)
		default:
			_, err = p.engine.StartAsync(ctx, o.kind, map[string]any{"key": o.key, "items": items}, options)
		}
		return err
	}, func(err error) {
		begun := err == nil || errors.Is(err, sagalog.ErrExists)
		if begun && o.root == nil {
			w.fail("lost start", "%s has started, and is not in the log", o.key)
		}
		if attempts > 1 && (!begun || w.chance(0.1)) {
			w.afterLive(w.between(0, 3*time.Second), func() { w.start(o, attempts-1) })
		}
	})
}

// send sends a signal, which may have been sent before.
func (w *world) send(o *order, s *signal) {
	if o.root == nil || s.withheld {
		return
	}
	id := o.id
	w.request(o, "Signal "+s.name+" to", func(ctx context.Context, p *process) error {
		return p.engine.Signal(ctx, id, s.name, "paid", saga.SignalOptions{Key: s.name})
	}, func(err error) {
		if err == nil && s.acknowledged.IsZero() {
			s.acknowledged = time.Now()
		}
	})
}

// operate performs a random action of an operator: a rollback, Compensate or Forward. It prefers a saga that has not
// ended.
func (w *world) operate() {
	o := pick(w.scheduler, w.orders...)
	for n := 0; n < 3 && (o.root == nil || w.transaction(o.id).finished); n++ {
		o = pick(w.scheduler, w.orders...)
	}
	if o.root != nil && !w.faultsStopped {
		pick(w.scheduler, w.rollBack, w.rollBack, w.compensate, w.compensate, w.forward)(o)
	}
}

// rollBack simulates the command qiao tx rollback.
func (w *world) rollBack(o *order) {
	if w.coordinator == nil {
		return
	}
	w.note("operator", "rolls %s back", o.key)
	o.askedToUndo = true
	w.coordinator.Act(o.id, operator.Action{Kind: operator.Rollback, Reason: "cancelled"}, "console", func(error) {})
}

func (w *world) compensate(o *order) {
	o.askedToUndo = true
	o.compensated = true
	id := o.id
	reversals := o.reversals
	w.request(o, "Compensate", func(ctx context.Context, p *process) error {
		_, err := p.engine.Compensate(ctx, id, nil)
		if errors.As(err, new(*saga.FailedError)) { // The undo has begun, and is retried.
			return nil
		}
		return err
	}, func(err error) {
		if (err == nil || errors.Is(err, saga.ErrUndoRequested)) && o.reversals == reversals {
			w.accept(o)
		}
	})
}

func (w *world) forward(o *order) {
	id := o.id
	o.forwards++
	w.request(o, "Forward", func(ctx context.Context, p *process) error {
		_, err := p.engine.Forward(ctx, id, nil)
		return err
	}, func(error) {})
}

// accept records that a request to undo a saga was accepted, so the saga must not go forward any more.
func (w *world) accept(o *order) {
	if o.accepted {
		return
	}
	o.accepted = true
	w.note("world", "the rollback of %s is accepted", o.key)
	if o.root.live && o.root.compensation == "" {
		w.saw("a running saga's rollback is accepted")
	}
}

// mustAccept is called before p gets a request to roll back. Call the returned function after the request: it reports
// whether p had no valid reason to refuse the request.
func (p *process) mustAccept(i *instance) func() bool {
	if i == nil || !p.ready || p.stall != nil || p.takenOver() {
		return func() bool { return false }
	}
	o := i.order
	pauses := p.pauses
	logErrors := p.logErrors
	reversals := o.reversals
	return func() bool {
		return p.ready && p.pauses == pauses && p.logErrors == logErrors && o.reversals == reversals && i.live && !o.pastPivot() && !p.takenOver()
	}
}

// takenOver reports whether another node has considered p dead, and p has not yet rejoined. During that time, p cannot
// write to the log.
func (p *process) takenOver() bool {
	nodes, err := p.world.db.run("SELECT node FROM qiao_saga_node WHERE alive_until = 0", nil)
	return err == nil && slices.ContainsFunc(nodes.rows, func(row []driver.Value) bool { return row[0] == p.node })
}
