package saga

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/saga/machine"
	"github.com/qiao-tx/qiao/saga/sagalog"
)

// Replay checks that this engine could continue and undo the stored sagas. Call it in a test before a deployment, on an
// engine that has the new code and a sagalog.Snapshot as its store. It runs the sagas' functions against their logs,
// including nested sagas, but calls no step, undo or service, and writes nothing.
//
// Without ids, it checks all sagas of the engine's tenant that are unfinished, or that still have an undo to retry or a
// signal to handle. If Config.Application is set, it skips the sagas of other applications whose code this engine lacks.
//
// Replay returns the number of sagas checked, and their joined errors, such as ErrChanged, ErrNotRegistered and
// ErrNoService.
func (e *Engine) Replay(ctx context.Context, ids ...string) (checked int, err error) {
	checkAll := len(ids) == 0
	var handlerIDs []string
	if checkAll {
		store, ok := e.driver.Store.(interface {
			Unfinished(context.Context) ([]string, error)
		})
		if !ok {
			return 0, fmt.Errorf("saga: replay: a %T cannot list its sagas; pass their ids", e.driver.Store)
		}
		ids, err = store.Unfinished(ctx)
		if err != nil {
			return 0, err
		}
		ids, handlerIDs, err = e.addPendingWork(ctx, ids)
		if err != nil {
			return 0, err
		}
	}
	var failures []error
	for n, id := range slices.Concat(ids, handlerIDs) {
		log, d, err := e.driver.Load(ctx, id)
		switch {
		case ctx.Err() != nil:
			return checked, errors.Join(append(failures, context.Cause(ctx))...)
		case err != nil: // a saga that cannot be loaded counts as a failed check
		case checkAll && e.isForeign(ctx, d):
			continue
		case n >= len(ids):
			err = e.code.CheckHandler(ctx, log.Instance, d)
			if err == nil { // Only replayed and failed sagas are counted.
				continue
			}
		case d.Type == sagalog.Code:
			err = e.code.Check(ctx, log, d)
		default:
			err = e.states.Check(ctx, log, d)
		}
		checked++
		failures = append(failures, err)
	}
	return checked, errors.Join(failures...)
}

// addPendingWork adds the ended sagas that still need their function to ids. handlerIDs lists the sagas that may have unread
// signals, for which only their handler is needed.
func (e *Engine) addPendingWork(ctx context.Context, ids []string) (all, handlerIDs []string, _ error) {
	store, ok := e.driver.Store.(interface {
		PendingWork(context.Context) ([]machine.Notice, error)
	})
	if !ok {
		return ids, nil, nil
	}
	notices, err := store.PendingWork(ctx)
	if err != nil {
		return nil, nil, err
	}
	for _, n := range notices {
		if n.Kind == machine.CheckSignals {
			handlerIDs = append(handlerIDs, n.Instance)
		} else {
			ids = append(ids, n.Instance)
		}
	}
	slices.Sort(ids)
	return slices.Compact(ids), handlerIDs, nil
}

// isForeign reports whether a definition belongs to another tenant, or to another application whose sagas this engine
// cannot run.
func (e *Engine) isForeign(ctx context.Context, d sagalog.Definition) bool {
	if d.Tenant != e.driver.Tenant {
		return true
	}
	// d.App is compared as a prefix, because its column may have truncated it.
	app := e.driver.Application
	isOtherApp := app != "" && !strings.HasPrefix(app, d.App)
	return isOtherApp && !e.canRun(ctx, d.ID)
}
