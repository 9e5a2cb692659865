package code

import (
	"context"
	"sync"

	"github.com/qiao-tx/qiao/saga/machine"
)

// A nested saga with InheritSignals also reads the signals of its outermost saga. When a wait chooses one, the signal moves
// to the nested saga as if from a mailbox, and is then received like any other.

// outermostSaga is shared by the runs of a top-level saga and its nested sagas, which are all in one process.
type outermostSaga struct {
	instance *machine.Instance
	// claimed holds the row IDs of its signals that a run has chosen, because concurrent runs may have read the same signal.
	claimed sync.Map
}

// identityOf returns a copy of the fields that identify a saga and never change.
func identityOf(i *machine.Instance) *machine.Instance {
	return &machine.Instance{ID: i.ID, ParentID: i.ParentID, Tenant: i.Tenant, BusinessKey: i.BusinessKey}
}

// signalSources returns the sagas whose signals the run receives. Only the last can have a mailbox.
func (r *run) signalSources() []*machine.Instance {
	if r.program.InheritSignals && r.outermost.instance.ID != r.inst.ID {
		return []*machine.Instance{r.inst, r.outermost.instance}
	}
	return []*machine.Instance{r.inst}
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
	if r.program.InheritSignals || outer.ID == r.inst.ID {
		return
	}
	if signals, _ := r.e.Signals(ctx, r.e.signalAddresses(outer), wait.signalNames()); len(signals) > 0 { // An error only loses the warning.
		r.Logger.Warn("saga: the wait of a nested saga has expired, but its signal was sent to the outermost saga; "+
			"set InheritSignals in the nested Flow to receive it",
			"saga", outer.ID, "business_key", outer.BusinessKey, "flow", r.program.Key(), "signal", signals[0].Name)
	}
}
