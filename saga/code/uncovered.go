package code

import (
	"context"
	"maps"
	"slices"

	"github.com/qiao-tx/qiao/saga/history"
	"github.com/qiao-tx/qiao/saga/machine"
)

// A saga can receive a payment, and be undone before it begins the step whose undo would refund that payment. The signal
// is then uncovered (see history.Uncovered). The engine either hands it back, by marking it as unread, or leaves it to an
// operator. It cannot always hand it back, because a later step without an undo may have refunded it.

// handsBack reports whether the program asks for every uncovered signal with this name.
func (p *Program) handsBack(name string) bool {
	return slices.Contains(p.HandBack, name) || slices.Contains(p.outerHandBack, name)
}

// recordReceipt adds the values of history.Received to the output of a wait.
func (r *run) recordReceipt(wait, signal *machine.Row) {
	out := maps.Clone(wait.Output.(map[string]any))
	if r.program.OnUnreadSignal != nil || out[keyUnreadable] == true {
		out[history.KeySignalRow] = signal.ID
	}
	if names := r.program.HandBack; names != nil && !slices.Contains(names, signal.Name) {
		out[history.KeyNeedsNoUndo] = true
	}
	if r.Log().Takes(out) == nil { // If the payload fills its column, the signal can only be reported.
		wait.Output = out
	}
}

// setAsideIfUnreadable reports whether a wait has ended with a signal whose payload did not decode. The function has not seen that
// payload, so the signal stays unread, whatever becomes of the saga. No later wait gets it.
func (r *run) setAsideIfUnreadable(wait *machine.Row) bool {
	unreadable, _ := mapEntry[bool](wait.Output, keyUnreadable)
	id := history.ReceivedBy(wait).RowID
	if !unreadable || id == "" {
		return false
	}
	r.outermost.unreadable.Store(id, true)
	return true
}

// handBackSignals must be called before a saga is undone. It sets r.uncovered to the signals that it does not hand back.
func (r *run) handBackSignals(ctx context.Context, interrupted bool) error {
	log := &machine.Log{Instance: r.inst, Rows: r.history.Rows()}
	waits, err := r.tree(ctx).Uncovered(log)
	if err != nil {
		return err
	}
	reported := r.inst.Status == machine.Failed && !r.inst.Ended.IsZero() // Compensate can restart a saga that has failed.
	var unused []*machine.Row
	if len(waits) > 0 && r.program.HandBack == nil && !reported {
		unused, err = r.tree(ctx).Unused(log)
		if err != nil {
			return err
		}
	}
	ids := map[string]bool{}
	if interrupted { // Programs without HandBack rely on this, even if a nested saga has undone its own steps.
		for _, wait := range r.history.Uncovered() {
			if s := history.ReceivedBy(wait); s.RowID != "" && !r.program.handsBack(s.Name) {
				ids[s.RowID] = true
			}
		}
	}
	for _, wait := range waits {
		switch s := history.ReceivedBy(wait); {
		case s.RowID != "" && (r.program.handsBack(s.Name) || slices.Contains(unused, wait)):
			ids[s.RowID] = true
		case !ids[s.RowID] && !s.NeedsNoUndo && !reported:
			r.uncovered = append(r.uncovered, s.Name)
		}
	}
	if len(ids) == 0 {
		return nil
	}
	return r.markUnread(ctx, ids)
}

func (r *run) tree(ctx context.Context) history.Tree {
	return history.Tree{
		Children: func(parentID string) ([]string, error) { return r.Log().Children(ctx, parentID) },
		Load: func(id string) (*machine.Log, error) {
			log, _, err := r.Log().Load(ctx, id)
			return log, err
		},
	}
}

func (r *run) markUnread(ctx context.Context, ids map[string]bool) error {
	if err := r.flush(ctx); err != nil { // The receipt of the last signal may still be held.
		return err
	}
	log, _, err := r.Log().Load(ctx, r.inst.ID)
	if err != nil {
		return err
	}
	var signals []*machine.Row
	for _, row := range log.Rows {
		if ids[row.ID] && row.Status == machine.Succeeded {
			reopen(row)
			signals = append(signals, row)
		}
		if ids[row.ID] && row.Status == machine.Running {
			r.endedBefore = false // The check after an earlier end may not have seen this signal.
		}
	}
	// The same batch logs that the saga is being undone, so that no later run goes forward with these signals.
	if !r.undoing {
		r.inst.Status = machine.Failed
		r.inst.Compensation = machine.Running
		r.undoing = true
	}
	return r.write(ctx, &machine.Batch{Again: signals, Note: r.inst})
}

func (r *run) warnOfUncovered() {
	if len(r.uncovered) == 0 {
		return
	}
	r.Logger.Warn("saga: it was undone after it had received a signal that no undo covers; "+
		"name the signals that need a refund in Flow.HandBack, or see `qiao saga settle --help`",
		"saga", r.inst.ID, "business_key", r.outermost.instance.BusinessKey, "signals", slices.Compact(slices.Sorted(slices.Values(r.uncovered))))
}
