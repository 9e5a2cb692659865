package code

import (
	"context"
	"errors"
	"fmt"

	"github.com/qiao-tx/qiao/saga/driver"
	"github.com/qiao-tx/qiao/saga/history"
	"github.com/qiao-tx/qiao/saga/machine"
	"github.com/qiao-tx/qiao/saga/sagalog"
)

// errEndOfLog ends a dry run at the point where a real run would write to the log or make a call.
var errEndOfLog = errors.New("the end of the log")

// Check replays a saga in a dry run, and returns an error if this engine could not continue or undo it. It calls no
// step and writes nothing.
func (e *Engine) Check(ctx context.Context, log *machine.Log, d sagalog.Definition) error {
	p := e.programFor(d)
	if err := e.checkRegistered(p, log.Instance.ID); err != nil {
		return err
	}
	return e.newRun(p, log.Instance, log.Rows).dryRun(ctx)
}

// dryRun replays the function to the end of the log: it runs the function again, and
// gives it the logged results. It then checks that the pending signals can be
// decoded, and that every step and nested saga could still be undone.
func (r *run) dryRun(ctx context.Context) error {
	defer r.unwind()
	r.dry = true
	_, err := r.play(ctx, ctx)
	reachedEndOfLog := errors.Is(err, errEndOfLog) || errors.Is(err, errUndo) // A saga that is being undone stops with errUndo.
	if err != nil && !reachedEndOfLog {
		return err
	}

	for _, cmd := range r.openCommands {
		for _, awaited := range cmd.awaited {
			signal := history.NextSignal(r.history.Rows(), awaited.name)
			if signal == nil || r.undoing {
				continue
			}
			if err := r.checkPending(cmd, signal); err != nil {
				return err
			}
		}
	}

	todo, err := r.commandsToUndo()
	if err != nil {
		return err
	}
	var nestedErrs error
	for _, cmd := range todo {
		if cmd.place.Kind == history.Child {
			nestedErrs = errors.Join(nestedErrs, r.dryRunNested(ctx, cmd))
		}
	}
	if nestedErrs != nil {
		return nestedErrs
	}
	return r.suspectedChange // A real run only warns about a change that is not proven, but a dry run fails.
}

// dryRunNested does a dry run of the nested saga of cmd. If that saga has not started, it only checks that its code is
// registered.
func (r *run) dryRunNested(ctx context.Context, cmd *command) error {
	wrap := func(err error) error { return fmt.Errorf("saga %s: nested %v: %w", r.inst.ID, cmd.place, err) }
	nested, err := r.loadNested(ctx, cmd, cmd.place.Name)
	if err != nil {
		return wrap(err)
	}
	if nested == nil {
		if r.e.program(cmd.place.Name) == nil {
			return wrap(driver.ErrNotRegistered)
		}
		return nil
	}
	if err := nested.dryRun(ctx); err != nil {
		return wrap(err)
	}
	return nil
}

// CheckHandler returns an error if this engine lacks the handler for a saga's unread signals.
func (e *Engine) CheckHandler(ctx context.Context, i *machine.Instance, d sagalog.Definition) error {
	if unread, err := e.Store.Signals(ctx, e.signalAddresses(i)); len(unread) == 0 {
		return err
	}
	p, err := e.programOf(ctx, i, d)
	if err != nil {
		return err
	}
	if err := e.checkRegistered(p, i.ID); err != nil || p.OnUnreadSignal != nil {
		return err
	}
	return fmt.Errorf("saga %s: %w: its unread signals still need the OnUnreadSignal of %s", i.ID, driver.ErrChanged, p.Key())
}
