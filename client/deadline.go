package client

import (
	"context"
	"sync"
	"time"
)

// requestContext is context.WithTimeoutCause with errRequestTimeout. It creates that context, with its timer and channel,
// only once somebody waits on Done or finds it ended. A request that is answered in time needs neither.
type requestContext struct {
	context.Context // the caller's
	deadline        time.Time

	mu    sync.Mutex
	timed timedContext // zero until start
}

type timedContext struct {
	context.Context
	cancel context.CancelFunc
}

// withRequestTimeout returns a context that must not be used after its release.
func withRequestTimeout(ctx context.Context, timeout time.Duration) *requestContext {
	return &requestContext{Context: ctx, deadline: time.Now().Add(timeout)}
}

func (c *requestContext) Deadline() (time.Time, bool) {
	if earlier, ok := c.Context.Deadline(); ok && earlier.Before(c.deadline) {
		return earlier, true
	}
	return c.deadline, true
}

func (c *requestContext) Done() <-chan struct{} { return c.start().Done() }

func (c *requestContext) Err() error {
	if c.Context.Err() == nil && time.Now().Before(c.deadline) {
		return nil
	}
	return c.start().Err()
}

// Value also leads context.Cause to the timed context, which Err has started if there is a cause.
func (c *requestContext) Value(key any) any {
	c.mu.Lock()
	from := c.timed.Context
	c.mu.Unlock()
	if from == nil {
		from = c.Context
	}
	return from.Value(key)
}

func (c *requestContext) start() context.Context {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.timed.Context == nil {
		c.timed.Context, c.timed.cancel = context.WithDeadlineCause(c.Context, c.deadline, errRequestTimeout)
	}
	return c.timed.Context
}

func (c *requestContext) release() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.timed.cancel != nil {
		c.timed.cancel()
	}
}

// callerDone is Done without the time-outs of requests, for a wait that has a timer of its own.
func (c *requestContext) callerDone() <-chan struct{} {
	if outer, ok := c.Context.(*requestContext); ok {
		return outer.callerDone()
	}
	return c.Context.Done()
}

func (c *requestContext) timeLeft() time.Duration {
	end, _ := c.Deadline()
	return time.Until(end)
}
