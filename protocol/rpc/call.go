package rpc

import (
	"context"
	"fmt"
	"time"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/frame"
)

// call holds the state of a request that is waiting for its response. The goroutine that removes a call from
// Conn.pending owns the call, and no other goroutine may complete it.
type call struct {
	requestType protocol.TypeCode
	// start is the position of the request's first byte among all bytes ever queued on the connection. After a failure,
	// it shows whether the request may have been sent.
	start uint64

	// An asynchronous call has a deadline and exactly one callback: done (set by Go) or respond (set by Ask).
	done     func(protocol.Message, error)
	respond  func(Response, error)
	timeout  time.Duration
	deadline time.Time

	// A synchronous call waits on answered. result and err are set before that channel is signalled.
	answered chan struct{}
	result   Response
	err      error
}

// Call sends a request and waits until the response arrives or ctx is done. head is
// the frame's head map (its key-value headers), and may be nil. An error is an
// *Error. If its field Sent is false, the request is safe to retry.
func (c *Conn) Call(ctx context.Context, m protocol.Message, head map[string]string) (Response, error) {
	if err := ctx.Err(); err != nil {
		return Response{}, &Error{Op: "call", Type: m.TypeCode(), Err: err}
	}
	p := c.callPool.Get().(*call)
	defer c.recycle(p)
	id, err := c.startCall(p, m, head)
	if err != nil {
		return Response{}, err
	}
	select {
	case <-p.answered:
		return p.result, p.err
	case <-ctx.Done():
	}
	if c.removePending(id) != nil {
		return Response{}, &Error{Op: "call", Type: m.TypeCode(), Sent: true, Err: ctx.Err()}
	}
	<-p.answered // another goroutine has removed the call, and is about to complete it
	return p.result, p.err
}

// Go sends a request asynchronously. It calls done exactly once, with the response or an *Error, at the latest about
// 200 ms after the timeout. done must not block. It runs on one of the connection's goroutines, or on the caller's
// goroutine if the request cannot be queued.
func (c *Conn) Go(m protocol.Message, timeout time.Duration, done func(protocol.Message, error)) {
	p := c.callPool.Get().(*call)
	p.done = done
	p.timeout = timeout
	p.deadline = time.Now().Add(timeout)
	if _, err := c.startCall(p, m, nil); err != nil {
		c.recycle(p)
		done(nil, err)
	}
}

// Ask is like Go, but also sends a head map, and passes the response's head map to the callback. head may be nil, and
// is not modified.
func (c *Conn) Ask(m protocol.Message, head map[string]string, timeout time.Duration, respond func(Response, error)) {
	p := c.callPool.Get().(*call)
	p.respond = respond
	p.timeout = timeout
	p.deadline = time.Now().Add(timeout)
	if _, err := c.startCall(p, m, head); err != nil {
		c.recycle(p)
		respond(Response{}, err)
	}
}

// startCall queues the request m, registers p as its pending call, and returns the request id.
func (c *Conn) startCall(p *call, m protocol.Message, head map[string]string) (int32, error) {
	p.requestType = m.TypeCode()
	enc := c.requestEncoding.Load()
	f, unencoded, err := c.prepareFrame(frame.Request, *enc, m)
	if err != nil {
		return 0, &Error{Op: "call", Type: p.requestType, Err: err}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	f.ID = c.nextID()
	f.Head = head
	p.start = c.queue.end()
	if err := c.enqueue(&f, unencoded, enc.names); err != nil {
		return 0, &Error{Op: "call", Type: p.requestType, Err: err}
	}
	c.pending[f.ID] = p
	return f.ID, nil
}

// nextID returns a positive request id that no pending call uses. The caller must hold c.mu.
func (c *Conn) nextID() int32 {
	for {
		c.lastID++
		if c.lastID <= 0 { // the counter has overflowed
			c.lastID = c.options.IDsAfter + 1
		}
		if _, taken := c.pending[c.lastID]; !taken {
			return c.lastID
		}
	}
}

// removePending deletes the call with the given id from c.pending, and returns it. It returns nil if there is no such call.
func (c *Conn) removePending(id int32) *call {
	c.mu.Lock()
	defer c.mu.Unlock()
	p := c.pending[id]
	if p != nil {
		delete(c.pending, id)
	}
	return p
}

// resolveOrReportStray delivers a response to the call with the given id. If no such call is pending, it passes the response to
// Options.Stray.
func (c *Conn) resolveOrReportStray(id int32, r Response) {
	if !c.Resolve(id, r) && c.options.Stray != nil {
		c.options.Stray(id, r)
	}
}

// Resolve delivers a response to the pending call with the given id, and reports whether that call existed. It can be
// used for a response that arrived on another connection (see Options.Stray).
func (c *Conn) Resolve(id int32, r Response) bool {
	p := c.removePending(id)
	if p != nil {
		c.deliver(p, r, nil)
	}
	return p != nil
}

// deliver completes p with a response or an error. The caller must have removed p from c.pending.
func (c *Conn) deliver(p *call, r Response, err error) {
	// Copy the callbacks first, because recycle clears p.
	done := p.done
	respond := p.respond
	switch {
	case done != nil:
		c.recycle(p)
		done(r.Message, err)
		return
	case respond != nil:
		c.recycle(p)
		respond(r, err)
		return
	}
	p.result = r
	p.err = err
	p.answered <- struct{}{}
}

// recycle clears p, except for its channel, and returns it to the pool.
func (c *Conn) recycle(p *call) {
	*p = call{answered: p.answered}
	c.callPool.Put(p)
}

// failPending fails all pending calls after the connection has been closed.
func (c *Conn) failPending() {
	c.mu.Lock()
	pending := c.pending
	taken := c.queue.taken
	err := c.err
	c.pending = nil
	c.mu.Unlock()
	for _, p := range pending {
		// The request may have been sent if the writer had already taken its first
		// byte from the queue.
		c.deliver(p, Response{}, &Error{Op: "call", Type: p.requestType, Sent: p.start < taken, Err: err})
	}
}

// failOverdue fails the asynchronous calls whose deadline has passed, and reports whether any calls are still pending.
func (c *Conn) failOverdue(now time.Time) (anyPending bool) {
	var overdue []*call
	c.mu.Lock()
	for id, p := range c.pending {
		isAsync := p.done != nil || p.respond != nil
		if isAsync && now.After(p.deadline) {
			overdue = append(overdue, p)
			delete(c.pending, id)
		}
	}
	anyPending = len(c.pending) > 0
	c.mu.Unlock()
	for _, p := range overdue {
		c.deliver(p, Response{}, &Error{
			Op: "call", Type: p.requestType, Sent: true, Err: fmt.Errorf("%w: %v", ErrTimeout, p.timeout),
		})
	}
	return anyPending
}
