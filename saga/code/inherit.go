package code

import (
	"context"
	"slices"
	"strings"
	"sync"

	"github.com/qiao-tx/qiao/saga/history"
	"github.com/qiao-tx/qiao/saga/machine"
	"github.com/qiao-tx/qiao/saga/sagalog"
)

// A nested saga also reads the signals of its outermost saga, unless they may be meant for another saga (see inherits). When
// a wait chooses one, the signal moves to the nested saga as if from a mailbox, and is then received like any other.

// outermostSaga is shared by the runs of a top-level saga and its nested sagas, which are all in one process.
type outermostSaga struct {
	instance *machine.Instance
	// claimed holds the row IDs of its signals that a run has chosen, because concurrent runs may have read the same signal.
	claimed sync.Map
	// unreadable holds the row IDs of the signals that a wait could not decode.
	unreadable sync.Map
	// awaited maps each of these runs to the names of the signals that it waits for.
	awaited sync.Map
}

// identityOf returns a copy of the fields that identify a saga and never change.
func identityOf(i *machine.Instance) *machine.Instance {
	return &machine.Instance{ID: i.ID, ParentID: i.ParentID, Tenant: i.Tenant, BusinessKey: i.BusinessKey}
}

// signalSources returns the sagas whose signals the run reads. Only the last can have a mailbox.
func (r *run) signalSources() []*machine.Instance {
	if r.outermost.instance.ID != r.inst.ID {
		return []*machine.Instance{r.inst, r.outermost.instance}
	}
	return []*machine.Instance{r.inst}
}

// inherits reports whether a nested run may receive the outermost saga's signals with the given name. Without
// InheritSignals, it may only if no other saga can be meant. A function that has asked for its own ID probably gets its
// signals under that ID, and the outer saga may wait for the same name later.
func (r *run) inherits(name string) bool {
	if r.program.InheritSignals {
		return true
	}
	if r.knowsID.Load() || r.hasTwin {
		return false
	}
	for other, names := range r.outermost.awaited.Range {
		if other != r && slices.Contains(names.([]string), name) {
			return false
		}
	}
	return true
}

// mayReceive reports whether a signal that the run has read from its signalSources is for this run.
func (r *run) mayReceive(signal *machine.Row) bool {
	if _, unreadable := r.outermost.unreadable.Load(signal.ID); unreadable || r.outermost.isClaimed(signal) {
		return false
	}
	return signal.InstanceID == r.inst.ID || r.inherits(signal.Name)
}

// isCalledTwice reports whether another open command calls the same nested flow as call.
func (r *run) isCalledTwice(call *command) bool {
	for _, other := range r.openCommands {
		if other != call && other.place.Kind == history.Child && other.place.Name == call.place.Name {
			return true
		}
	}
	return false
}

// within returns the program as it runs nested in outer. If it has no settings for unread signals, it uses outer's handler.
func (p *Program) within(outer *Program) *Program {
	if p.OnUnreadSignal != nil || p.HandBack != nil {
		return p
	}
	nested := *p
	nested.OnUnreadSignal = outer.OnUnreadSignal
	nested.outerHandBack = slices.Concat(outer.HandBack, outer.outerHandBack)
	return &nested
}

// programOf returns the program of an instance, within the programs of the sagas around it.
func (e *Engine) programOf(ctx context.Context, i *machine.Instance, d sagalog.Definition) (*Program, error) {
	p := e.programFor(d)
	colon := strings.LastIndexByte(i.ParentID, ':') // "instance:row"
	if colon < 0 {
		return p, nil
	}
	log, d, err := e.Load(ctx, i.ParentID[:colon])
	if err != nil {
		return nil, err
	}
	outer, err := e.programOf(ctx, log.Instance, d)
	if err != nil {
		return nil, err
	}
	return p.within(outer), nil
}

func (o *outermostSaga) isClaimed(signal *machine.Row) bool {
	_, claimed := o.claimed.Load(signal.ID)
	return claimed && signal.InstanceID == o.instance.ID
}

// takeSignal removes the first signal of its name from the inbox, and reports whether the run can deliver it. If not, the run
// must read its signals again.
func (r *run) takeSignal(ctx context.Context, signal *machine.Row) (bool, error) {
	r.inbox[signal.Name] = r.inbox[signal.Name][1:]
	if signal.InstanceID != r.outermost.instance.ID {
		return true, nil
	}
	if _, claimed := r.outermost.claimed.LoadOrStore(signal.ID, true); claimed {
		return false, nil
	}
	if signal.InstanceID == r.inst.ID {
		return true, nil
	}
	delete(r.inbox, signal.Name)
	return false, r.e.moveFromMailbox(r.inst, []*machine.Row{signal}, func(b *machine.Batch) error {
		b.Post = nil // The run is awake.
		return r.write(ctx, b)
	})
}

// warnIfNotInherited logs a warning if a nested saga's wait has expired although the outermost saga has its signal.
func (r *run) warnIfNotInherited(ctx context.Context, wait *command) {
	outer := r.outermost.instance
	names := slices.DeleteFunc(wait.signalNames(), r.inherits)
	if len(names) == 0 || outer.ID == r.inst.ID {
		return
	}
	if signals, _ := r.e.Signals(ctx, r.e.signalAddresses(outer), names); len(signals) > 0 { // An error only loses the warning.
		r.Logger.Warn("saga: the wait of a nested saga has expired, and the outermost saga's signal may be meant for another wait; "+
			"send the signal to the nested saga's ID, or set InheritSignals in its Flow",
			"saga", outer.ID, "business_key", outer.BusinessKey, "flow", r.program.Key(), "signal", signals[0].Name)
	}
}
