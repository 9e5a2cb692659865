package inflight

import (
	"context"
	"fmt"
	"time"
)

// Watch makes Seal report the failures of the operations that run now. Earlier failures are not reported: the
// application could see them before it asked for the commit.
func (g *Group) Watch() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.watch()
}

func (g *Group) watch() {
	for op := range g.ops {
		op.awaited = true
	}
}

// Seal waits until no operation runs, and refuses writes from then on. It returns early when an awaited write has failed,
// and when ctx ends or the deadline passes: the error then names an operation that still runs.
func (g *Group) Seal(ctx context.Context, deadline time.Time) (Failures, error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	defer func() { g.sealed = true }()
	g.watch()
	g.waiting = true
	for len(g.ops) > 0 && g.failures.Write == nil {
		if ctx.Err() != nil || time.Until(deadline) <= 0 {
			for op := range g.ops {
				return g.failures, fmt.Errorf("%s was still running at the commit, and did not end in time", op.what)
			}
		}
		if g.changed == nil {
			g.changed = make(chan struct{})
		}
		changed := g.changed
		g.mu.Unlock()
		select {
		case <-changed:
		case <-ctx.Done():
		case <-time.After(time.Until(deadline)):
		}
		g.mu.Lock()
	}
	return g.failures, nil
}

// Unseal accepts writes again.
func (g *Group) Unseal() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.sealed, g.waiting = false, false
}
