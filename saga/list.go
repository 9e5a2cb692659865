package saga

import (
	"context"
	"fmt"
	"iter"

	"github.com/qiao-tx/qiao/saga/sagalog"
)

// List returns an iterator over the sagas of the engine's tenant that match f. It needs no coordinator. The newest
// saga comes first.
//
//	for s, err := range engine.List(ctx, saga.Filter{State: sagalog.StateUndoFailed}) {
//		if err != nil {
//			return err
//		}
//		fmt.Println(s.ID, s.BusinessKey, s.UndoFailure)
//	}
//
// Only a filter with a business key uses an index. Other filters scan the log, so they are meant for operators and
// background jobs.
func (e *Engine) List(ctx context.Context, f Filter) iter.Seq2[Summary, error] {
	store, err := e.lister()
	if err != nil {
		return func(yield func(Summary, error) bool) { yield(Summary{}, err) }
	}
	f.Tenant = e.driver.Tenant
	return store.List(ctx, f)
}

// EarlySignals returns the signals sent by [Engine.SignalByKey] whose sagas have not started, or have not waited for
// them yet. The oldest comes first. A signal that stays in this list probably has a wrong business key.
func (e *Engine) EarlySignals(ctx context.Context) ([]UnreadSignal, error) {
	store, err := e.lister()
	if err != nil {
		return nil, err
	}
	return store.EarlySignals(ctx, e.driver.Tenant)
}

// Settle records that you have dealt with what an ended saga has left open: its steps in doubt, and its unread and
// uncovered signals. Until then the saga stays in the log, and [Engine.List] finds it with Filter.Unsettled. Settle returns
// the saga's Summary from before the call.
func (e *Engine) Settle(ctx context.Context, id string) (Summary, error) {
	store, ok := e.driver.Store.(interface {
		Settle(ctx context.Context, id string) (Summary, error)
	})
	if !ok {
		return Summary{}, fmt.Errorf("saga: a %T cannot settle sagas; it must have the method Settle of sagalog.SQL", e.driver.Store)
	}
	return store.Settle(ctx, id)
}

func (e *Engine) lister() (sagalog.Lister, error) {
	store, ok := e.driver.Store.(sagalog.Lister)
	if !ok {
		return nil, fmt.Errorf("saga: a %T cannot list its sagas; it must implement sagalog.Lister", e.driver.Store)
	}
	return store, nil
}
