package saga

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/qiao-tx/qiao/saga/sagalog"
)

// Replay checks that this engine could continue and undo stored sagas. Call it in a test before a deploy, on an engine
// that has the new code and a sagalog.Snapshot as its store. It runs the functions of sagas against their logs, nested
// sagas included, but calls no step, undo or service, and writes nothing.
//
// Without ids it checks the unfinished sagas of the engine's tenant; with Config.Application it skips those of other
// applications whose code it lacks. It returns how many it has checked, and their errors joined,
// such as ErrChanged, ErrNotRegistered and ErrNoService.
func (e *Engine) Replay(ctx context.Context, ids ...string) (checked int, err error) {
	all := len(ids) == 0
	if all {
		store, ok := e.driver.Store.(interface {
			Unfinished(context.Context) ([]string, error)
		})
		if !ok {
			return 0, fmt.Errorf("saga: replay: a %T cannot list its sagas; pass their ids", e.driver.Store)
		}
		if ids, err = store.Unfinished(ctx); err != nil {
			return 0, err
		}
	}
	var failures []error
	for _, id := range ids {
		log, d, err := e.driver.Load(ctx, id)
		switch app := e.driver.Application; {
		case ctx.Err() != nil:
			return checked, errors.Join(append(failures, context.Cause(ctx))...)
		case err != nil:
		case all && (d.Tenant != e.driver.Tenant || app != "" && !strings.HasPrefix(app, d.App) && !e.canRun(ctx, d.ID)):
			continue // the column may have cut the application's name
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
