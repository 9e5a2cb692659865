package code

import (
	"context"
	"maps"
	"slices"

	"github.com/qiao-tx/qiao/saga/driver"
)

// pollChunk is the maximum number of instances whose signals are read in one query. The query selects the signal names
// that any of these instances waits for.
const pollChunk = 100

// signalPoller polls the log for signals that other processes have sent to this engine's waiting sagas.
//
// A sender also stores a notice: a short entry in the log that the saga's node reads, and that makes it wake the saga.
// The poller finds the signals whose notice was missed. It reads one chunk of the waiting instances in each round, so
// its cost does not grow with their number. It reads all of them if the store has no notices, or if notices may have
// expired unread.
type signalPoller struct {
	e *Engine
	// queue lists the instances that the current chunk-by-chunk pass has not read yet.
	queue []string
	// fullPassPending is true if a read of all instances has failed, and must be repeated in the next round.
	fullPassPending bool
}

// watchSignals starts a signalPoller, which runs until the engine closes.
func (e *Engine) watchSignals(ctx context.Context) {
	p := &signalPoller{e: e}
	e.Every(ctx, driver.PollInterval, func(ctx context.Context) bool {
		_ = e.Poll(ctx, "signals from other processes", func() error { return p.poll(ctx) }) // Poll logs the error.
		return true
	})
}

func (p *signalPoller) poll(ctx context.Context) error {
	if p.fullPassPending || p.e.countWaiting() <= pollChunk || p.e.MayHaveMissedSignals() {
		return p.readAll(ctx)
	}
	if len(p.queue) == 0 {
		p.queue = p.e.listWaiting()
	}
	chunk := p.queue[:min(len(p.queue), pollChunk)]
	p.queue = p.queue[len(chunk):]
	return p.read(ctx, chunk)
}

func (p *signalPoller) readAll(ctx context.Context) error {
	p.fullPassPending = true
	for ids := range slices.Chunk(p.e.listWaiting(), pollChunk) {
		if err := p.read(ctx, ids); err != nil {
			return err
		}
	}
	p.fullPassPending = false
	return nil
}

// read queries the signals of the given instances, and wakes each instance that has a signal that it waits for.
func (p *signalPoller) read(ctx context.Context, ids []string) error {
	names := p.e.awaitedSignals(ids)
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

// awaitedSignals returns the names of the signals that the given instances wait for, sorted and without duplicates.
func (e *Engine) awaitedSignals(ids []string) (names []string) {
	e.mu.Lock()
	defer e.mu.Unlock()
	for _, id := range ids {
		for _, l := range e.waiting[id] {
			names = append(names, l.names...)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}
