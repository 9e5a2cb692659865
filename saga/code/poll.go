package code

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/qiao-tx/qiao/saga/driver"
)

// pollChunk is how many instances share a query, and with it the names of their signals.
const pollChunk = 100

// signalPoller finds the signals from other processes that have no notice. As long as all have one, it only reads one
// chunk of the waiting instances in each round, so that its cost does not grow with their number.
type signalPoller struct {
	e *Engine
	// queue has the instances that the present pass has yet to read.
	queue []string
	// checked is when all signals were last known to be found or to have a notice.
	checked time.Time
	// behind: a pass over all instances is due.
	behind bool
}

// watchSignals looks for signals until the engine closes.
func (e *Engine) watchSignals(ctx context.Context) {
	p := &signalPoller{e: e, checked: time.Now()}
	e.Every(ctx, driver.PollInterval, func(ctx context.Context) bool {
		_ = e.Poll(ctx, "signals from other processes", func() error { return p.poll(ctx) }) // which logs the error
		return true
	})
}

func (p *signalPoller) poll(ctx context.Context) error {
	began := time.Now()
	if p.behind || p.e.countWaiting() <= pollChunk {
		return p.readAll(ctx, began)
	}
	noticed, err := p.e.SignalsAreNoticed(ctx, p.checked)
	if err != nil {
		return err
	}
	if !noticed {
		return p.readAll(ctx, began)
	}
	p.checked = began
	if len(p.queue) == 0 {
		p.queue = p.e.listWaiting()
	}
	chunk := p.queue[:min(len(p.queue), pollChunk)]
	p.queue = p.queue[len(chunk):]
	return p.read(ctx, chunk)
}

func (p *signalPoller) readAll(ctx context.Context, began time.Time) error {
	p.behind = true
	for ids := range slices.Chunk(p.e.listWaiting(), pollChunk) {
		if err := p.read(ctx, ids); err != nil {
			return err
		}
	}
	p.behind = false
	p.checked = began
	return nil
}

// read wakes those of the instances that have a signal.
func (p *signalPoller) read(ctx context.Context, ids []string) error {
	names := p.e.awaited(ids)
	if len(names) == 0 {
		return nil
	}
	rows, err := p.e.Signals(ctx, ids, names)
	for _, row := range rows {
		p.e.notify(row.InstanceID, row.Name)
	}
	return err
}

func (e *Engine) countWaiting() int {
	e.mu.Lock()
	defer e.mu.Unlock()
	return len(e.waiting)
}

func (e *Engine) listWaiting() []string {
	e.mu.Lock()
	defer e.mu.Unlock()
	return slices.Collect(maps.Keys(e.waiting))
}

// awaited returns the names of the signals that some instances wait for.
func (e *Engine) awaited(ids []string) (names []string) {
	e.mu.Lock()
	defer e.mu.Unlock()
	for _, id := range ids {
		names = append(names, e.waiting[id].names...)
	}
	slices.Sort(names)
	return slices.Compact(names)
}
