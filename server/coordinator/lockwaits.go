package coordinator

import (
	"fmt"
	"maps"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/qiao-tx/qiao/internal/clip"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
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
	// some is how many requests the queue has, refused how many refusals. Most of the time there is none.
	some, refused atomic.Int64
	// reservedAt is when this node last got a reservation, in Unix milliseconds, or 0 after reservingFor without one.
	reservedAt atomic.Int64
	// committing is the set of XIDs whose commit is being written while requests wait.
	committing sync.Map
	fast       fastPath

	mu    sync.Mutex
	graph deadlock.Graph
	queue *lockqueue.Queue
	// blockers are those because of whom requests were refused.
	blockers blockers
	hot      hotRows
	// rollbacks has, for the holders that roll back, when a waiter first saw that.
	rollbacks map[string]int64
	// refusals are the locks that transactions wanted last and did not get.
	refusals map[string]refusal
	// closed: no request is kept any more.
	closed bool
}

// refusal is a lock that a transaction did not get. It is kept until the transaction asks for
// another, or is decided: whoever does that may be another process than the one that asked.
type refusal struct {
	ext.Conflict
	at int64 // Unix milliseconds
	// passed: it had its turn, and a poller took the row. So its next reservation comes first.
	passed bool
}

// refusalTTL bounds that time, for transactions that are decided elsewhere.
const refusalTTL = time.Minute

// lockRequest is a request for the locks of rows, or whether they are free.
type lockRequest struct {
	lockqueue.Waiter
	c                 *Coordinator
	resource, lockKey string
	// holds: the caller has local locks, which a rollback of the holder may need.
	holds bool
	// queued: the request has its place in the queue, or on the fast path.
	queued bool
	fast   fastState
	// graced: it has had its handoffGrace.
	graced bool
	// waitedAt is the row that it last had to wait for.
	waitedAt storage.RowKey
	asker    lockRequester
}

// lockRequester is who made a lockRequest.
type lockRequester interface {
	// try has the request carried out once.
	try()
	// refuse answers that the locks are held. deadlock is a text if there is one.
	refuse(held *storage.LockHeld, deadlock string)
}

// sharesStore reports whether other nodes take and release locks, too.
func (c *Coordinator) sharesStore() bool { return !c.cfg.Sole && !c.cfg.Leads }

// lockRequest prepares a request that may wait. On a shared store no request is kept: the caller asks again.
func (c *Coordinator) lockRequest(from Caller, x, resource, lockKey, applicationData string, wait ext.Millis) lockRequest {
	r := lockRequest{c: c, resource: resource, lockKey: lockKey, holds: ext.HoldsLocks(applicationData)}
	r.XID = x
	if r.Polls = !wait.Valid || wait.N > 0 && c.sharesStore(); !r.Polls {
		r.waitFor(wait.N)
	}
	r.Urgent = r.holds || r.Polls || c.sharesStore() // a caller that cannot queue would starve
	r.Yields = !wait.Valid && !r.holds && x != "" && !from.Qiao && !from.overHTTP()
	return r
}

func (r *lockRequest) waitFor(millis int64) {
	if millis > 0 {
		r.Since = r.c.nowMillis()
		r.Until = r.Since + millis
	}
}

// start tries the request, unless others came before it. With always it takes a place even if nobody else wants its
// rows, so that no reservation is granted while it is on its way to the store.
func (r *lockRequest) start(always bool) {
	l := &r.c.locks
	if !always && (r.Until == 0 || l.some.Load() == 0 && !l.reserving()) {
		r.asker.try()
		return
	}
	var err error
	if r.Rows, err = storage.RowKeys(r.resource, r.lockKey); err != nil {
		r.asker.try() // the store says what is wrong
		return
	}
	if _, isQuery := r.asker.(*lockQuestion); always && !isQuery && r.Shared == nil && l.fast.add(r) {
		r.asker.try()
		return
	}
	l.mu.Lock()
	l.promoteOwners(r.Rows, 0)
	usesTurn := r.Holder == "" && !r.Polls && l.queue.Covers(r.XID, r.Rows)
	if l.closed || usesTurn || !always && !l.queue.Wanted(r.Rows) {
		l.mu.Unlock()
		r.asker.try()
		return
	}
	row, ahead := l.queue.Ahead(&r.Waiter)
	if r.Polls {
		row, ahead = l.queue.Admit(&r.Waiter)
	}
	if row != "" && r.Until == 0 {
		r.conflictAndUnlock(reservedBy(row, ahead))
		return
	}
	r.waitedAt = row
	next := r.enqueue()
	if r.Polls {
		next = append(next, l.queue.Pass(&r.Waiter)...)
	}
	l.unlock()
	try(next)
}

// takeTurn tries a queued request against the reservations, and then against the store.
func (r *lockRequest) takeTurn() {
	l := &r.c.locks
	l.mu.Lock()
	if row, x := l.queue.Reserver(&r.Waiter); row != "" {
		r.conflictAndUnlock(reservedBy(row, x))
		return
	}
	l.mu.Unlock()
	r.asker.try()
}

// obstructs reports whether the holder of a lock rolls back, and may need what the caller has locked.
func (r *lockRequest) obstructs(held *storage.LockHeld) bool {
	return r.holds && txn.RollingBack(held.Holder.Status)
}

// enqueue gives the request its place. The lock is held.
func (r *lockRequest) enqueue() []*lockqueue.Waiter {
	r.Try, r.queued = r.takeTurn, true
	r.c.locks.promoteOwners(r.Rows, 1)
	if r.Holder != "" && r.c.locks.refusals[r.XID].passed {
		return r.c.locks.queue.AddFirst(&r.Waiter)
	}
	return r.c.locks.queue.Add(&r.Waiter)
}

// onConflict queues or answers a request that hit a lock.
func (r *lockRequest) onConflict(held *storage.LockHeld) {
	r.c.locks.mu.Lock()
	r.conflictAndUnlock(held)
}

func (r *lockRequest) conflictAndUnlock(held *storage.LockHeld) {
	l, now := &r.c.locks, r.c.nowMillis()
	if l.promote(r) == fastRemoved || r.Removed() {
		r.Until = 0
	}
	passed := r.awaitPasser(held, now)
	cycle := l.waits(r, held, now)
	hopeless := cycle != "" || r.obstructs(held)
	keep := !hopeless && !l.closed && (r.awaitsHandoff(held, now) || r.Until > now)
	var next []*lockqueue.Waiter
	switch {
	case !keep && r.Place != nil:
		next = l.queue.Remove(&r.Waiter)
	case !keep:
		next = l.queue.Remove(&r.Waiter)
		if r.Holder == "" || r.Since != 0 { // else it only probes, and waits with its next request
			l.blockers.refused(held, now)
			l.hot.add(held.Key, r.Since, now)
		}
		l.noteRefusal(r.XID, refusal{conflictOf(held, cycle), now, passed})
		if r.Polls && cycle == "" {
			next = append(next, r.keepPlace(held, now)...)
		}
	case r.queued:
		next = l.queue.Refused(&r.Waiter, held.Holder.XID)
		if x := held.Holder.XID; txn.RollingBack(held.Holder.Status) && l.rollbacks[x] == 0 {
			l.rollbacks[x] = now
		}
	default: // it is tried once more, as the lock may have been released since
		r.Rows, _ = storage.RowKeys(r.resource, r.lockKey) // the store has read it
		next = r.enqueue()
	}
	l.unlock()
	if !keep {
		r.asker.refuse(held, cycle)
	}
	try(next)
}

func (w *lockWaits) noteRefusal(x string, r refusal) {
	if x != "" {
		w.refusals[x] = r
	}
}

func (w *lockWaits) forgetRefusal(x string) {
	if w.refused.Load() > 0 {
		w.mu.Lock()
		delete(w.refusals, x)
		w.unlock()
	}
}

// reserving reports whether this node has had reservations lately. Only then is the fast path in use.
func (w *lockWaits) reserving() bool { return w.reservedAt.Load() != 0 }

// grant reserves the rows of a queued request that has found them free. If it reports false, the request is tried again
// and must not be answered.
func (r *lockRequest) grant(lease time.Duration) bool {
	l, until := &r.c.locks, r.c.nowMillis()+lease.Milliseconds()
	if l.fast.grant(r, until) {
		l.forgetRefusal(r.XID)
		return true
	}
	l.mu.Lock()
	next, ok := l.queue.Grant(&r.Waiter, until)
	if ok {
		r.endWait()
	}
	l.unlock()
	try(next)
	return ok
}

// leave is for a request that is answered without a conflict. It also ends the turn that a lock query of its
// transaction has waited for, and the places kept for it.
func (r *lockRequest) leave() {
	l := &r.c.locks
	inQueue := r.queued && !l.fast.remove(r.XID, r.is)
	if !inQueue && l.some.Load() == 0 && l.refused.Load() == 0 {
		return
	}
	l.mu.Lock()
	r.endWait()
	next := l.queue.Remove(&r.Waiter)
	next = append(next, l.remove(l.queue.Of(r.XID, func(w *lockqueue.Waiter) bool { return w.Holder == "" && w.Granted() || w.Place != nil }))...)
	l.unlock()
	try(next)
}

// endWait records that the request waits no longer. The lock is held.
func (r *lockRequest) endWait() {
	l := &r.c.locks
	if !r.Removed() && r.Place == nil {
		delete(l.refusals, r.XID)
	}
	if r.waitedAt != "" {
		l.graph.End(r.XID, string(r.waitedAt))
		l.hot.add(r.waitedAt, r.Since, r.c.nowMillis())
	}
}

// remove ends reservations, granted or not. The lock is held.
func (w *lockWaits) remove(reservations []*lockqueue.Waiter) (next []*lockqueue.Waiter) {
	for _, one := range reservations {
		if one.Granted() {
			w.graph.Release(one.XID) // those that still have to wait for it say so again
		}
		next = append(next, w.queue.Remove(one)...)
	}
	return next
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

// refusal tells which lock a transaction did not get. It is zero if it got all.
func (w *lockWaits) refusal(x string) ext.Conflict {
	if w.refused.Load() == 0 {
		return ext.Conflict{}
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.refusals[x].Conflict
}

// waits remembers that a transaction waits for a lock of another, if its caller does. It
// returns a text if they wait for each other: the caller has to be told.
func (w *lockWaits) waits(r *lockRequest, held *storage.LockHeld, now int64) string {
	if r.Place != nil {
		return "" // its poller tells for whom it waits
	}
	if r.waitedAt != "" && r.waitedAt != held.Key {
		w.graph.End(r.XID, string(r.waitedAt))
	}
	if r.waitedAt = held.Key; r.endsByItself(held) {
		w.graph.End(r.XID, string(held.Key))
		return ""
	}
	if held.Holder.Status != protocol.StatusBegin { // decided elsewhere, perhaps: it waits for nobody
		w.graph.Forget(held.Holder.XID)
	}
	if r.XID == "" {
		return "" // no global transaction, and nobody waits for it
	}
	until := r.Until
	if r.Polls {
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

// released is for a transaction that has been decided, or has released locks since. Its reservations end, and the
// requests that wait for it are tried.
func (w *lockWaits) released(x string) {
	if w.reserving() {
		w.fast.remove(x, func(r *lockRequest) bool { return r.Holder != "" })
	}
	if w.some.Load() == 0 {
		return
	}
	w.mu.Lock()
	next := w.remove(w.queue.Of(x, func(one *lockqueue.Waiter) bool { return one.Holder != "" || one.Granted() || one.Place != nil }))
	next = append(next, w.queue.Released(x)...)
	w.unlock()
	try(next)
}

// expire ends leases, and answers the requests that have waited long enough: they are tried a last time.
func (w *lockWaits) expire(now int64) {
	if w.reserving() {
		w.fast.removeAll(func(r *lockRequest) bool { return r.fast == fastGranted && r.Until <= now })
	}
	if at := w.reservedAt.Load(); at < now-reservingFor.Milliseconds() {
		w.reservedAt.CompareAndSwap(at, 0)
	}
	w.mu.Lock()
	w.graph.Expire(now)
	w.yieldToRollbacks(now)
	next := w.remove(w.queue.Find(func(one *lockqueue.Waiter) bool { return one.Granted() && one.Until <= now }))
	next = append(next, w.queue.Expire(now)...)
	maps.DeleteFunc(w.refusals, func(_ string, r refusal) bool { return r.at < now-refusalTTL.Milliseconds() })
	w.unlock()
	try(next)
}

// waiting reports whether a request waits for its answer.
func (w *lockWaits) waiting() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return len(w.queue.Find(func(one *lockqueue.Waiter) bool { return !one.Granted() })) > 0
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
		pk = clip.Bytes(pk, maxRowText) + "…"
	}
	return fmt.Sprintf("row %s:%s of %s", table, pk, protocol.HideCredentials(resource))
}
