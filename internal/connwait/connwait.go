// Package connwait tracks which global transactions in this process are waiting for a database connection. Package
// poolwatch uses that to detect deadlocks between row locks and a limited connection pool.
//
// database/sql does not expose its queue, and a driver sees a caller only after the caller has received a connection.
// However, when the pool starts to wait, it calls the context's Done method from one particular call site. [Calibrate]
// finds that call site, and the context from [Observe] recognizes it. The wait is missed if the application has derived
// a cancellable context, so the result is only a hint.
//
// Because this depends on the implementation of database/sql, it is limited to the transactions that are passed to
// [Track]. The pool's statistics are no alternative: they do not say who is waiting, and a connector cannot find its
// pool.
package connwait

import (
	"context"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// maxWaitAge is the time after which a wait is dropped if its end was not observed.
const maxWaitAge = time.Minute

var (
	// waitSite is the program counter at which database/sql waits. It is zero in a process without a data source.
	waitSite atomic.Uintptr
	waits    sync.Map // XID to *wait
	// tracking is set by the first call of Track. Until then, isTracked needs no lock.
	tracking atomic.Bool
)

type wait struct {
	since  time.Time
	expiry *time.Timer
}

// Start records that transaction xid is queued for a connection, until Stop. If it
// is queued already, the earlier start time is kept.
func Start(xid string) {
	w := &wait{since: time.Now()}
	w.expiry = time.AfterFunc(maxWaitAge, func() { waits.CompareAndDelete(xid, w) })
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
	return &observingContext{Context: ctx, xid: xid}
}

// observingContext is the context that Observe returns. Its Done method inspects its caller to detect the start and end of a
// wait.
type observingContext struct {
	context.Context
	xid    string
	queued atomic.Bool
}

func (c *observingContext) Done() <-chan struct{} {
	if !isTracked(c.xid) {
		return c.Context.Done()
	}
	pc := caller()
	switch {
	case pc == waitSite.Load():
		c.queued.Store(true)
		Start(c.xid)
	case c.queued.Load() && !strings.HasSuffix(runtime.FuncForPC(pc).Name(), ".awaitDone"):
		// Any other caller of Done shows that the wait is over. The exception is
		// awaitDone, a goroutine of database/sql that watches an earlier query's
		// rows.
		c.endWait()
	}
	return c.Context.Done()
}

func (c *observingContext) Err() error {
	err := c.Context.Err()
	if err != nil {
		c.endWait()
	}
	return err
}

// endWait records that the wait, if there was one, has ended.
func (c *observingContext) endWait() {
	if c.queued.Swap(false) {
		Stop(c.xid)
	}
}

// caller returns the program counter of the call to the function that calls caller.
func caller() uintptr {
	var pc [1]uintptr
	runtime.Callers(3, pc[:]) // skip runtime.Callers, this function and the function that called it
	return pc[0]
}

// Calibrate finds the call site at which database/sql waits for a connection. queue must request a connection from a
// full pool, using the context that it is given.
func Calibrate(queue func(context.Context)) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	queue(&calibrationContext{Context: ctx, cancel: cancel})
}

// calibrationContext is a context that records the caller of its second Done call as waitSite. This assumes that the pool checks the
// context exactly once before it waits. If database/sql changes that, no wait is detected.
type calibrationContext struct {
	context.Context
	cancel func()
	calls  int
}

func (p *calibrationContext) Done() <-chan struct{} {
	p.calls++
	if p.calls == 2 {
		waitSite.Store(caller())
		p.cancel()
	}
	return p.Context.Done()
}
