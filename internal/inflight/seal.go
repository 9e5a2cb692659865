package inflight

import (
	"context"
	"fmt"
	"time"
)

// QuietPeriod is how long Seal goes on waiting after an awaited operation. Its goroutine probably has more to do, and
// sealing at once would cut exactly between a debit and its credit. A commit that awaits nothing does not wait.
const QuietPeriod = 200 * time.Millisecond

// Watch makes Seal report the failures of the operations that run now. Earlier failures are not reported: the
// application could see them before it asked for the commit.
func (g *Group) Watch() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.watch()
}

func (g *Group) watch() {
	for op := range g.ops {
		op.awaited = op.awaited || !op.aborted()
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
	for g.failures.Write == nil {
		wait := time.Until(deadline)
		if len(g.ops) == 0 {
			wait = min(wait, time.Until(g.quietAt))
		}
		if ctx.Err() != nil || wait <= 0 {
			for op := range g.ops {
				return g.failures, fmt.Errorf("%s was still running at the commit, and did not end in time", op.what)
			}
			break
		}
		if g.changed == nil {
			g.changed = make(chan struct{})
		}
		changed := g.changed
		g.mu.Unlock()
		select {
		case <-changed:
		case <-ctx.Done():
		case <-time.After(wait):
		}
		g.mu.Lock()
	}
	return g.failures, nil
}

// Waited reports whether an operation succeeded only after Watch or Seal was called.
func (g *Group) Waited() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return !g.quietAt.IsZero()
}

// Unseal accepts writes and tasks again.
func (g *Group) Unseal() {
	g.scope.mu.Lock()
	g.scope.ended = false
	g.scope.mu.Unlock()
	g.mu.Lock()
	defer g.mu.Unlock()
	g.sealed, g.waiting = false, false
}
