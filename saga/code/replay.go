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
	p := e.defined(d)
	if err := e.checkRegistered(p, log.Instance.ID); err != nil {
		return err
	}
	return e.newRun(p, log.Instance, log.Rows).dryRun(ctx)
}

// dryRun replays the function to the end of the log. It then checks that the pending signals can be decoded, and that
// every step and nested saga could still be undone.
func (r *run) dryRun(ctx context.Context) error {
	defer r.unwind()
	r.dry = true
	if _, err := r.play(ctx, ctx); err != nil && !errors.Is(err, errEndOfLog) && !errors.Is(err, errUndo) {
		return err
	}
	for _, cmd := range r.open {
		for _, awaited := range cmd.awaited {
			if s := history.NextSignal(r.h.Rows(), awaited.name); s != nil && !r.undoing {
				if err := r.checkPending(cmd, s); err != nil {
					return err
				}
			}
		}
	}
	todo, err := r.toUndo()
	for _, cmd := range todo {
		if cmd.place.Kind == history.Child {
			err = errors.Join(err, r.dryRunInner(ctx, cmd))
		}
	}
	if err == nil {
		return r.suspect
	}
	return err
}

// dryRunNested does a dry run of the nested saga of cmd. If that saga has not started, it only checks that its code is
// registered.
func (r *run) dryRunInner(ctx context.Context, cmd *command) error {
	inner, err := r.loadInner(ctx, cmd, cmd.place.Name)
	if err == nil && inner != nil {
		err = inner.dryRun(ctx)
	} else if err == nil && r.e.program(cmd.place.Name) == nil {
		err = driver.ErrNotRegistered
	}
	if err != nil {
		return fmt.Errorf("saga %s: nested %v: %w", r.inst.ID, cmd.place, err)
	}
	return nil
}
