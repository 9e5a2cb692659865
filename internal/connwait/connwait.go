// Package connwait tracks which global transactions are queued for a database connection in this process.
//
// database/sql does not show its queue, and a driver learns of a caller only once that has a connection. But the pool
// calls the context's Done method from one particular place when it starts to wait, and a transaction's context notices
// that. It misses the wait if the application has derived a cancellable context, so the result is only a hint.
//
// This relies on how database/sql is written, so it is confined to the transactions of [Track]. The pool's statistics
// cannot replace it: they do not say who waits, and a connector cannot find its pool.
package connwait

import (
	"context"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// maxAge drops a wait whose end was not seen.
const maxAge = time.Minute

var (
	// waitSite is the program counter at which database/sql waits. It is zero in a process without a data source.
	waitSite atomic.Uintptr
	waits    sync.Map // XID to *wait
	// tracking spares processes that never call Track a lock.
	tracking atomic.Bool
)

type wait struct {
	since  time.Time
	expiry *time.Timer
}

// Start records that transaction xid is queued, until Stop.
func Start(xid string) {
	w := &wait{since: time.Now()}
	w.expiry = time.AfterFunc(maxAge, func() { waits.CompareAndDelete(xid, w) })
	if _, queued := waits.LoadOrStore(xid, w); queued {
		w.expiry.Stop()
	}
}

// Stop records that transaction xid is not queued.
func Stop(xid string) {
	if w, ok := waits.LoadAndDelete(xid); ok {
		w.(*wait).expiry.Stop()
	}
}

// Queued returns the transactions that have been queued for at least d.
func Queued(d time.Duration) (xids []string) {
	for xid, w := range waits.Range {
		if time.Since(w.(*wait).since) >= d {
			xids = append(xids, xid.(string))
		}
	}
	return xids
}

// Observe returns a context like ctx that records when transaction xid queues in a pool of database/sql.
func Observe(ctx context.Context, xid string) context.Context {
	if xid == "" || waitSite.Load() == 0 {
		return ctx
	}
	return &observed{Context: ctx, xid: xid}
}

type observed struct {
	context.Context
	xid    string
	queued atomic.Bool
}

func (c *observed) Done() <-chan struct{} {
	if !isTracked(c.xid) {
		return c.Context.Done()
	}
	switch pc := caller(); {
	case pc == waitSite.Load():
		c.queued.Store(true)
		Start(c.xid)
	case c.queued.Load() && !strings.HasSuffix(runtime.FuncForPC(pc).Name(), ".awaitDone"): // a goroutine of earlier rows
		c.resume()
	}
	return c.Context.Done()
}

func (c *observed) Err() error {
	err := c.Context.Err()
	if err != nil {
		c.resume()
	}
	return err
}

func (c *observed) resume() {
	if c.queued.Swap(false) {
		Stop(c.xid)
	}
}

// caller returns the place from which the calling function was called.
func caller() uintptr {
	var pc [1]uintptr
	runtime.Callers(3, pc[:])
	return pc[0]
}

// Calibrate finds the place at which database/sql waits. queue must ask a full pool for a connection.
func Calibrate(queue func(context.Context)) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	queue(&probe{Context: ctx, cancel: cancel})
}

// probe relies on the pool to check the context once before it waits. If that changes, no wait is noticed.
type probe struct {
	context.Context
	cancel func()
	calls  int
}

func (p *probe) Done() <-chan struct{} {
	if p.calls++; p.calls == 2 {
		waitSite.Store(caller())
		p.cancel()
	}
	return p.Context.Done()
}
