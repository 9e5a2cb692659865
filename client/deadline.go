package client

import (
	"context"
	"sync"
	"time"
)

// requestContext behaves like context.WithTimeoutCause with the cause errRequestTimeout, but is cheaper. It creates the
// real timeout context, with its timer and channel, only when Done is called or Err finds that the context has ended. A
// request that gets its response in time needs neither the timer nor the channel.
type requestContext struct {
	context.Context // the caller's context
	deadline        time.Time

	mu    sync.Mutex
	timed timedContext // zero until timeoutContext is called
}

type timedContext struct {
	context.Context
	cancel context.CancelFunc
}

// withRequestTimeout returns a context that ends after timeout. The caller must call its release method, and must not
// use the context afterwards.
func withRequestTimeout(ctx context.Context, timeout time.Duration) *requestContext {
	return &requestContext{Context: ctx, deadline: time.Now().Add(timeout)}
}

func (c *requestContext) Deadline() (time.Time, bool) {
	if earlier, ok := c.Context.Deadline(); ok && earlier.Before(c.deadline) {
		return earlier, true
	}
	return c.deadline, true
}

func (c *requestContext) Done() <-chan struct{} { return c.timeoutContext().Done() }

func (c *requestContext) Err() error {
	if c.Context.Err() == nil && time.Now().Before(c.deadline) {
		return nil
	}
	return c.timeoutContext().Err()
}

// Value looks key up in the timeout context if that exists, and otherwise in the caller's context. This also makes
// context.Cause work, because Cause finds a context through Value. If there is a cause, Err has already created the
// timeout context.
func (c *requestContext) Value(key any) any {
	c.mu.Lock()
	source := c.timed.Context
	c.mu.Unlock()
	if source == nil {
		source = c.Context
	}
	return source.Value(key)
}

// timeoutContext returns the real timeout context, and creates it on the first call.
func (c *requestContext) timeoutContext() context.Context {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.timed.Context == nil {
		c.timed.Context, c.timed.cancel = context.WithDeadlineCause(c.Context, c.deadline, errRequestTimeout)
	}
	return c.timed.Context
}

// release stops the timer, if timeoutContext has created one.
func (c *requestContext) release() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.timed.cancel != nil {
		c.timed.cancel()
	}
}

// callerDone returns the Done channel of the caller's context, skipping any nested requestContext. It suits a wait that
// has its own timer for the deadline, because it does not create the timeout context.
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
