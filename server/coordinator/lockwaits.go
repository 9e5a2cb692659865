package coordinator

import (
	"fmt"
	"maps"
	"math"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/server/deadlock"
	"github.com/qiao-tx/qiao/server/lockqueue"
	"github.com/qiao-tx/qiao/server/txn"
	"github.com/qiao-tx/qiao/storage"
)

// lockRetryWindow is within what time a caller that met a lock asks for it again, if it has not
// given up. Java's clients do so every 10 ms, ours after at most 100 ms and the time that
// their statement takes.
const lockRetryWindow = 250 * time.Millisecond

// lockWaits knows which global transactions wait for each other's row locks, as far as
// they ask this node, and keeps the requests that may wait here.
type lockWaits struct {
	// some is how many requests are kept, refused how many refusals. Most of the time there is none.
	some, refused atomic.Int64

	mu    sync.Mutex
	graph deadlock.Graph
	queue *lockqueue.Queue
	// blockers are those because of whom requests were refused.
	blockers blockers
	// refusals are the locks that transactions wanted last and did not get.
	refusals map[string]refusal
	// closed: no request is kept any more.
	closed bool
}

// refusal is a lock that a transaction did not get. It is kept until the transaction asks for
// another, or is decided: whoever does that may be another process than the one that asked.
type refusal struct {
	held     *storage.LockHeld
	deadlock string
	at       int64 // Unix milliseconds
}

// refusalTTL bounds that time, for transactions that are decided elsewhere.
const refusalTTL = time.Minute

// lockRequest is a request for the locks of rows, or whether they are free.
type lockRequest struct {
	lockqueue.Waiter
	c                 *Coordinator
	resource, lockKey string
	// polls: the caller has not said how long it waits: it asks again, or not.
	polls bool
	// holds: the caller has local locks, which a rollback of the holder may need.
	holds bool
	// queued: the request has its place in the queue.
	queued bool
	asker  lockRequester
}

// lockRequester is who made a lockRequest.
type lockRequester interface {
	// try has the request carried out once.
	try()
	// refuse answers that the locks are held. deadlock is a text if there is one.
	refuse(held *storage.LockHeld, deadlock string)
}

// lockRequest reads protocol.HeadWait. Where other nodes release locks, too, no request is
// kept: the caller asks again.
func (c *Coordinator) lockRequest(x, resource, lockKey, applicationData string, head map[string]string) lockRequest {
	r := lockRequest{c: c, resource: resource, lockKey: lockKey, polls: true, holds: failsFast(applicationData)}
	r.XID = x
	if wait := head[protocol.HeadWait]; wait != "" {
		millis, err := strconv.ParseInt(wait, 10, 32)
		r.polls = err != nil || millis > 0 && !c.cfg.Sole && !c.cfg.Leads
		if !r.polls && millis > 0 {
			r.Since = c.nowMillis()
			r.Until = r.Since + millis
		}
	}
	return r
}

// start tries the request, unless others came before it.
func (r *lockRequest) start() {
	l := &r.c.locks
	if r.Until == 0 || l.some.Load() == 0 {
		r.asker.try()
		return
	}
	rows, err := storage.RowKeys(r.resource, r.lockKey)
	if err != nil {
		r.asker.try() // the store says what is wrong
		return
	}
	l.mu.Lock()
	var next []*lockqueue.Waiter
	stands := !l.closed && l.queue.Wanted(rows)
	if stands {
		next = r.enqueue(rows)
	}
	l.unlock()
	if !stands {
		r.asker.try()
	}
	try(next)
}

// obstructs reports whether the holder of a lock rolls back, and may need what the caller has locked.
func (r *lockRequest) obstructs(held *storage.LockHeld) bool {
	return r.holds && txn.RollingBack(held.Holder.Status)
}

// enqueue gives the request its place. The lock is held.
func (r *lockRequest) enqueue(rows []storage.RowKey) []*lockqueue.Waiter {
	r.Rows, r.Try, r.queued = rows, r.asker.try, true
	return r.c.locks.queue.Add(&r.Waiter)
}

// onConflict queues or answers a request that hit a lock.
func (r *lockRequest) onConflict(held *storage.LockHeld) {
	l, now := &r.c.locks, r.c.nowMillis()
	l.mu.Lock()
	cycle := l.waits(r, held, now)
	hopeless := cycle != "" || r.obstructs(held)
	keep := !hopeless && r.Until > now && !l.closed
	var next []*lockqueue.Waiter
	switch {
	case !keep:
		next = l.queue.Remove(&r.Waiter)
		l.blockers.refused(held, now)
		if r.XID != "" {
			if l.refusals == nil {
				l.refusals = map[string]refusal{}
			}
			l.refusals[r.XID] = refusal{held, cycle, now}
		}
	case r.queued:
		next = l.queue.Refused(&r.Waiter, held.Holder.XID)
	default: // it is tried once more, as the lock may have been released since
		rows, _ := storage.RowKeys(r.resource, r.lockKey) // the store has read it
		next = r.enqueue(rows)
	}
	l.unlock()
	if !keep {
		r.asker.refuse(held, cycle)
	}
	try(next)
}

// registered is for a registration that is answered: its transaction needs no place any more.
func (r *lockRequest) registered() {
	r.leave(func(q *lockqueue.Queue) []*lockqueue.Waiter { return append(q.Remove(&r.Waiter), q.Done(r.XID)...) })
}

// found is for a lock query that is answered. If the rows are free, others have to wait until
// the caller has run its statement and registers the branch.
func (r *lockRequest) found(free bool) {
	r.leave(func(q *lockqueue.Queue) []*lockqueue.Waiter {
		switch {
		case free && r.queued && r.XID != "":
			q.Call(&r.Waiter, r.c.nowMillis()+lockRetryWindow.Milliseconds())
			return nil
		case free: // a SELECT … FOR UPDATE has run again, and registers nothing
			return append(q.Remove(&r.Waiter), q.Done(r.XID)...)
		}
		return q.Remove(&r.Waiter)
	})
}

func (r *lockRequest) leave(how func(*lockqueue.Queue) []*lockqueue.Waiter) {
	l := &r.c.locks
	if l.some.Load() == 0 && l.refused.Load() == 0 {
		return
	}
	l.mu.Lock()
	next := how(l.queue)
	delete(l.refusals, r.XID)
	l.unlock()
	try(next)
}

// try has requests carried out whose turn it is. No lock is held.
func try(next []*lockqueue.Waiter) {
	for _, w := range next {
		w.Try()
	}
}

func (w *lockWaits) unlock() {
	w.some.Store(int64(w.queue.Len()))
	w.refused.Store(int64(len(w.refusals)))
	w.mu.Unlock()
}

// refusal is the head map that tells which lock a transaction did not get, nil if it got all.
func (w *lockWaits) refusal(x string) map[string]string {
	if w.refused.Load() == 0 {
		return nil
	}
	w.mu.Lock()
	r, found := w.refusals[x]
	w.mu.Unlock()
	if !found {
		return nil
	}
	head := holder(true, r.held, r.deadlock)
	head[protocol.HeadConflict] = r.held.Error()
	return head
}

// waits remembers that a transaction waits for a lock of another, if its caller does. It
// returns a text if they wait for each other: the caller has to be told.
func (w *lockWaits) waits(r *lockRequest, held *storage.LockHeld, now int64) string {
	if held.Holder.Status != protocol.StatusBegin { // decided elsewhere, perhaps: it waits for nobody
		w.graph.Forget(held.Holder.XID)
	}
	if r.XID == "" {
		return "" // no global transaction, and nobody waits for it
	}
	until := r.Until
	if r.polls {
		until = now + lockRetryWindow.Milliseconds()
	}
	cycle := w.graph.Add(deadlock.Wait{Waiter: r.XID, Holder: held.Holder.XID, Row: rowText(held.Key), Key: string(held.Key)}, now, until)
	if cycle == nil {
		return ""
	}
	return deadlock.Describe(cycle)
}

// decided is for a transaction that waits for nobody any more. One that commits has released its rows, too: a confirm of
// TCC that asks for another row closes no circle with those that have just waited for it.
func (w *lockWaits) decided(x string, status protocol.GlobalStatus) {
	w.mu.Lock()
	defer w.unlock()
	w.graph.Forget(x)
	if !txn.RollingBack(status) {
		w.graph.Release(x)
	}
	delete(w.refusals, x)
}

// released has requests tried that wait for a transaction, which has released locks, or is
// about to roll back.
func (w *lockWaits) released(x string) {
	if w.some.Load() == 0 {
		return
	}
	w.mu.Lock()
	next := w.queue.Released(x)
	w.unlock()
	try(next)
}

// expire answers the requests that have waited long enough: they are tried a last time.
func (w *lockWaits) expire(now int64) {
	w.mu.Lock()
	w.graph.Expire(now)
	expired, next := w.queue.Expire(now)
	for _, one := range expired {
		one.Until = 0
	}
	maps.DeleteFunc(w.refusals, func(_ string, r refusal) bool { return r.at < now-refusalTTL.Milliseconds() })
	w.unlock()
	try(expired)
	try(next)
}

// close has all requests answered.
func (w *lockWaits) close() {
	w.mu.Lock()
	w.closed = true
	w.mu.Unlock()
	w.expire(math.MaxInt64)
}

// frees reports whether a Batch releases locks.
func frees(b *storage.Batch) bool {
	return b != nil && (b.UnlockAll || len(b.Unlock) > 0 || len(b.Remove) > 0 || b.Finish != nil)
}

// maxRowText caps the name of a row in a text.
const maxRowText = 200

func rowText(key storage.RowKey) string {
	resource, table, pk := key.Split()
	if len(pk) > maxRowText {
		pk = strings.ToValidUTF8(pk[:maxRowText], "") + "…"
	}
	return fmt.Sprintf("row %s:%s of %s", table, pk, protocol.HideCredentials(resource))
}
