package inflight

import (
	"context"
	"fmt"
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
// and when ctx ends: the error then names an operation that still runs.
func (g *Group) Seal(ctx context.Context) (Failures, error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	defer func() { g.sealed = true }()
	for len(g.ops) > 0 && g.failures.Write == nil {
		if ctx.Err() != nil {
			for op := range g.ops {
				return g.failures, fmt.Errorf("%s was still running at the commit, and did not end in time", op.what)
			}
		}
		g.watch()
		if g.idle == nil {
			g.idle = make(chan struct{})
		}
		idle := g.idle
		g.mu.Unlock()
		select {
		case <-idle:
		case <-ctx.Done():
		}
		g.mu.Lock()
	}
	return g.failures, nil
}
