package gateway

import (
	"net"
	"sync/atomic"
)

// concurrencyLimit bounds the number of concurrent connections or requests.
type concurrencyLimit struct {
	limit   atomic.Int64
	active  atomic.Int64
	refused atomic.Uint64
	// full is set from the first refusal until there is room again.
	full atomic.Bool
}

// acquire takes a slot if one is free. first reports whether this is the first refusal since slots were free.
func (a *concurrencyLimit) acquire() (ok, first bool) {
	if a.active.Add(1) <= a.limit.Load() {
		return true, false
	}
	a.active.Add(-1)
	a.refused.Add(1)
	return false, a.full.CompareAndSwap(false, true)
}

// refuse frees a slot and counts a refusal, when another limit rejects the request.
func (a *concurrencyLimit) refuse() {
	a.release()
	a.refused.Add(1)
}

// release frees a slot.
func (a *concurrencyLimit) release() {
	// Below the limit by some, so that a server at its limit does not log each
	// refusal.
	if a.active.Add(-1) <= a.limit.Load()*9/10 && a.full.Load() {
		a.full.Store(false)
	}
}

// limitedConn is a connection that frees its slot when it is closed.
type limitedConn struct {
	net.Conn
	timed *timedReader // nil where the system does not tell when something arrived
	leave func()
}

func (c *limitedConn) Read(p []byte) (int, error) {
	if c.timed != nil {
		return c.timed.Read(p)
	}
	return c.Conn.Read(p)
}

func (c *limitedConn) Close() error {
	defer c.leave()
	return c.Conn.Close()
}

// CloseWrite lets package http end a connection politely.
func (c *limitedConn) CloseWrite() error { return closeWrite(c.Conn) }

// SetLinger is for setLinger.
func (c *limitedConn) SetLinger(seconds int) error { return setLinger(c.Conn, seconds) }
