package sim

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/qiao-tx/qiao/saga"
)

// serviceRecord is a service's record of one idempotency key: whether its step was done, and whether it was undone.
type serviceRecord struct {
	key, step    string
	done, undone bool
}

var (
	errRefused = saga.NotDone(&saga.Exception{Class: "Refused", Message: "the service refuses", NotSent: true})
	errFailed  = errors.New("the service fails")
)

func (o *order) serviceRecord(key, step string) *serviceRecord {
	n := slices.IndexFunc(o.serviceRecords, func(e *serviceRecord) bool { return e.key == key })
	if n < 0 {
		n = len(o.serviceRecords)
		o.serviceRecords = append(o.serviceRecords, &serviceRecord{key: key, step: step})
	}
	return o.serviceRecords[n]
}

// do implements every step. It is idempotent, and does nothing once the step has been compensated.
func (p *process) do(ctx context.Context, key, step string) error {
	w := p.world
	call, _ := saga.FromContext(ctx)
	return p.callService(ctx, key, step, func(o *order) error {
		id, _ := strings.CutPrefix(call.Key, call.Instance+":")
		if i := w.instances[call.Instance]; i == nil || i.row(id) == nil {
			w.fail("unlogged call", "%s calls %s, which is not in the log", key, step)
		}
		if call.Attempt > 1 && o.script != nil {
			w.saw("a step in code is retried")
		}
		e := o.serviceRecord(call.Key, step)
		fails := w.faultHappens(o.stepFailures) || slices.Contains(o.optional, step) && w.faultHappens(0.7)
		if e.undone || fails && !e.done && w.chance(0.5) {
			o.failed = true
			return errRefused
		}
		e.done = e.done || !fails || w.chance(0.5)
		if fails {
			o.failed = true
			return errFailed
		}
		return nil
	})
}

// undo implements every compensation.
func (p *process) undo(ctx context.Context, key, step string) error {
	w := p.world
	call, _ := saga.FromContext(ctx)
	return p.callService(ctx, key, "undo "+step, func(o *order) error {
		w.checkCause(o)
		if w.faultHappens(o.undoFailures) {
			return errFailed
		}
		o.serviceRecord(call.Compensates, step).undone = true
		return nil
	})
}

// handleUnread is the OnUnreadSignal handler of every flow.
func (p *process) handleUnread(ctx context.Context, s saga.UnreadSignal) error {
	w := p.world
	return p.callService(ctx, s.BusinessKey, "handle "+s.Name, func(o *order) error {
		if w.faultHappens(o.undoFailures) {
			return errFailed
		}
		w.saw("an unread signal is handled")
		o.signal(s.Name).handled = true
		return nil
	})
}

// callService simulates a call of a service, and the delay of its response. A caller that gives up meanwhile does not
// learn whether the service has done its work.
func (p *process) callService(ctx context.Context, key, description string, serve func(*order) error) error {
	w, name := p.world, named("call "+key+description)
	if !p.turn(name) {
		return errDead
	}
	o := w.order(key)
	err := ctx.Err()
	if err == nil {
		err = serve(o)
	}
	w.note(p, "calls %s of %s: %s", description, key, errorText(err))
	waiting, takes := ctx, w.between(time.Millisecond, 300*time.Millisecond)
	if w.faultHappens(o.slowCalls) {
		takes = w.between(time.Second, 12*time.Second)
	}
	if w.chance(0.2) {
		waiting = context.WithoutCancel(ctx)
	}
	w.springTrap(p)
	p.sleep(waiting, takes)
	if !p.turn(name) {
		return errDead
	}
	// Only InvokeTimeout is a failure of the step. A call that the engine has cancelled must not count as one.
	o.failed = o.failed || errors.Is(ctx.Err(), context.DeadlineExceeded)
	if ctx.Err() != nil {
		return ctx.Err()
	}
	return err
}
