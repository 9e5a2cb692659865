package coordinator

import (
	"sync"
	"sync/atomic"
)

// maxIdleWorkers limits the number of idle goroutines in a workerPool.
const maxIdleWorkers = 1024

// workerPool runs functions on reusable goroutines. A decision makes a new goroutine's stack grow several times, and
// under load that costs more than the decision itself.
type workerPool struct {
	work       chan func()
	idle       atomic.Int64
	goroutines sync.WaitGroup
}

func newWorkerPool() *workerPool { return &workerPool{work: make(chan func())} }

// spawn runs f on an idle goroutine, or on a new goroutine if none is idle. It must not be called after close.
func (r *workerPool) spawn(f func()) {
	select {
	case r.work <- f:
	default:
		r.goroutines.Go(func() { r.run(f) })
	}
}

// run runs f, and then waits for more work. It returns after close, or if maxIdleWorkers other goroutines are already
// idle.
func (r *workerPool) run(f func()) {
	for {
		f()
		if r.idle.Add(1) > maxIdleWorkers {
			r.idle.Add(-1)
			return
		}
		next, ok := <-r.work
		r.idle.Add(-1)
		if !ok {
			return
		}
		f = next
	}
}

// close stops the idle goroutines, and waits for the busy goroutines to finish.
func (r *workerPool) close() {
	close(r.work)
	r.goroutines.Wait()
}
