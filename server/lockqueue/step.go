package lockqueue

import (
	"maps"
	"slices"
	"time"

	"github.com/qiao-tx/qiao/server/deadlock"
	"github.com/qiao-tx/qiao/server/txn"
	"github.com/qiao-tx/qiao/storage"
)

// This file is the event loop of the lock queue, which orders the requests for
// global row locks. The queue does no I/O. It emits effects, and the coordinator
// answers them with further events:
//
//   Arrive → [Enter] → Enqueue → [Wake] → Resume → [Try] → Free, Leave or Conflict
//
// A try is one attempt of a request against the locks in the store. A Reservation is
// a request that a client sends before its SQL statement runs. If its try finds the
// rows free, it gets a grant, which other transactions treat as a lock. The other
// requests are branch registrations and lock queries.
//
// A poller is a client that repeats a refused request instead of waiting, as Seata's
// clients do. It barges: it ignores the lines and the grants. Only a YieldingPoller
// can be refused in favor of a grant. A Placeholder waits in line on behalf of a
// refused poller.

// Queue holds the lock requests that wait at one node, and the grants (leases on rows) that they have obtained. The
// coordinator drives it by calling Step under a mutex. A Queue is not safe for concurrent use.
type Queue struct {
	// waiters holds all requests and grants, in no particular order.
	waiters []*Waiter
	// lines maps each row to its line of waiting requests.
	lines map[storage.RowKey][]*Waiter
	// grants maps each row to its grants.
	grants map[storage.RowKey][]*Waiter
	// byXID maps an XID to the transaction's requests and grants.
	byXID map[string][]*Waiter
	// blockedBy maps an XID to the requests that the transaction blocks.
	blockedBy map[string][]*Waiter
	// arrivals counts the requests that have entered, and numbers them.
	arrivals uint64
	// lastRelease is the end of the list of lock releases.
	lastRelease *releaseRecord

	// graph is the wait-for graph that detects deadlocks.
	graph deadlock.Graph
	// rollbacks maps the XID of a lock holder that is rolling back to that rollback.
	rollbacks map[string]rollback
	// refusals holds the last refusal of each transaction, by XID.
	refusals map[string]refusal
	closed   bool

	// effects collects the effects of the current Step.
	effects []Effect
}

// New returns an empty Queue.
func New() *Queue {
	return &Queue{
		lines:       make(map[storage.RowKey][]*Waiter),
		grants:      make(map[storage.RowKey][]*Waiter),
		byXID:       make(map[string][]*Waiter),
		blockedBy:   make(map[string][]*Waiter),
		lastRelease: new(releaseRecord),
		rollbacks:   make(map[string]rollback),
		refusals:    make(map[string]refusal),
	}
}

// Granted returns the requests that hold a grant.
func (q *Queue) Granted() []*Waiter {
	return slices.DeleteFunc(slices.Clone(q.waiters), func(w *Waiter) bool { return w.state != granted })
}

// Len returns the number of requests and grants in the queue.
func (q *Queue) Len() int { return len(q.waiters) }

// Waiting reports whether any request is still waiting for its reply.
func (q *Queue) Waiting() bool {
	return slices.ContainsFunc(q.waiters, func(w *Waiter) bool { return w.state != granted })
}

// Step applies an event and returns the effects, which the caller must carry out in order. The next Step reuses the
// slice.
func (q *Queue) Step(event Event) []Effect {
	clear(q.effects)
	q.effects = q.effects[:0]
	switch e := event.(type) {
	case Arrive:
		q.arrive(e)
	case Enqueue:
		q.enqueue(e.Waiter)
	case Adopt:
		q.adopt(e.Waiter, e.Granted)
	case Resume:
		q.resume(e.Waiter, e.Now)
	case Conflict:
		q.handleConflict(e)
	case Free:
		q.handleFree(e.Waiter, e.Now)
	case Leave:
		q.leave(e.Waiter)
	case Decided:
		q.handleDecided(e)
	case Committing:
		q.noteRelease(e.XID)
	case Released:
		q.cancel(filter(q.byXID[e.XID], func(w *Waiter) bool {
			return w.Kind == Reservation || w.Kind == Placeholder || w.state == granted
		}))
		q.noteRelease(e.XID)
	case ReleaseHolder:
		q.cancel(filter(q.byXID[e.XID], func(w *Waiter) bool { return w.Kind == Reservation && w.Holder == e.Holder }))
	case AwaitDecision:
		q.awaitDecision(e)
	case GrantedElsewhere:
		delete(q.refusals, e.XID)
	case RefusedElsewhere:
		q.noteRefusal(e.XID, refusal{conflict: e.Conflict, at: e.Now})
	case Disconnect:
		q.cancel(q.find(func(w *Waiter) bool { return w.Kind == Reservation && w.Client == e.Client }))
	case Recheck:
		q.recheck()
	case Tick:
		q.tick(e.Now)
	case Close:
		q.closed = true
	}
	return q.effects
}

func (q *Queue) emit(action Action, w *Waiter) {
	q.effects = append(q.effects, Effect{Action: action, Waiter: w})
}

// arrive sends a new request straight to the store, refuses it, or lets it enter the queue.
func (q *Queue) arrive(e Arrive) {
	w := e.Waiter
	hasGrant := w.Kind.usesGrants() && q.hasGrants(w.XID, w.Rows)
	// The request needs no place in line if the queue is closed, if its transaction
	// already has grants for all its rows, or if no other request wants the rows.
	// e.Always overrides only the last case.
	if q.closed || hasGrant || !e.Always && !q.anyWanted(w.Rows) {
		q.emit(Try, w)
		return
	}
	row, rival := q.rivalAhead(w)
	if w.Kind == YieldingPoller {
		row, rival = q.yieldToRival(w)
	}
	if row != "" && w.AnswerBy == 0 { // A rival comes first, and the request cannot wait.
		q.handleConflict(Conflict{Waiter: w, Held: reservedBy(row, rival), Now: e.Now})
		return
	}
	w.waitedRow = row
	q.emit(Enter, w)
}

func (q *Queue) enqueue(w *Waiter) {
	// A transaction that has lost its granted row to a poller does not have to wait
	// its turn again.
	if w.Kind == Reservation && q.refusals[w.XID].barged {
		q.addFirst(w)
	} else {
		q.add(w)
	}
	if w.Kind.Polls() {
		q.barge(w)
	}
}

// resume checks a woken request against the grants, before the store checks it against the locks.
func (q *Queue) resume(w *Waiter, now int64) {
	if row, rival := q.blockingGrant(w); row != "" {
		q.handleConflict(Conflict{Waiter: w, Held: reservedBy(row, rival), Now: now})
		return
	}
	q.emit(Try, w)
}

// handleConflict decides whether a request that met a lock or a grant waits or is
// refused. The request waits if its deadline (AnswerBy) has not passed, the queue is
// open, the wait causes no deadlock, and the client's database locks do not obstruct
// the holder's rollback.
func (q *Queue) handleConflict(e Conflict) {
	w := e.Waiter
	if w.state == gone { // The request was cancelled during its try, and only needs a reply.
		w.stopWaiting()
	}
	// If a poller has taken a row that was granted to w's transaction, w may wait
	// briefly for the poller's commit.
	wasBarged := q.lostToBarger(w, e.Held.Key)
	if wasBarged {
		w.awaitBarger(e.Held, e.Now)
	}
	cycle := q.addWait(w, e.Held, e.Now)
	mayWait := cycle == "" && !w.Obstructs(e.Held) && !q.closed
	if mayWait {
		q.awaitHandoff(e)
	}
	waits := mayWait && w.AnswerBy > e.Now
	switch {
	case waits && w.state == outside:
		// The request went straight to the store, so the queue did not track releases for it. It enters the queue and
		// is tried again, in case the lock is already gone.
		q.emit(Enter, w)
	case waits:
		q.block(w, e.Held.Holder.XID)
		q.noteRollback(e)
	case w.Kind == Placeholder:
		q.remove(w)
	default:
		q.effects = append(q.effects, Effect{Action: Refuse, Waiter: w, Held: e.Held, Reason: cycle})
		q.remove(w)
		if !w.Revocable {
			// A query continues without its reservation, so its refusal cannot be the cause of a later rollback.
			q.noteRefusal(w.XID, refusal{conflict: ConflictOf(e.Held, cycle), at: e.Now, barged: wasBarged})
		}
		if w.Kind.Polls() && cycle == "" {
			q.keepPlaceholder(w, e.Held, e.Now)
		}
	}
}

// handoffGrace is the extra wait of a request that may have run into the lock of a finishing commit. It covers a commit
// that is written after the request's try but before its Conflict event.
const handoffGrace = 20 * time.Millisecond

// awaitHandoff extends the deadline of a request that has a grant for a row whose
// lock holder may be committing. This happens because a row can be handed off:
// granted to the next writer while the holder's commit is still being written. The
// request must not lose its grant just because the commit's fsync is slow.
func (q *Queue) awaitHandoff(e Conflict) {
	w := e.Waiter
	if e.Handoff == NoHandoff || !w.MayAwaitHandoff(e.Held) || !q.hasGrant(w.XID, e.Held.Key) {
		return
	}
	// Extend the deadline each time while the commit is known to be in progress, but
	// only once on a mere possibility.
	if e.Handoff == HandoffPending || !w.handoffGraceUsed {
		w.handoffGraceUsed = true
		w.AnswerBy = max(w.AnswerBy, e.Now+handoffGrace.Milliseconds())
	}
}

// handleFree grants the rows that a try found free. A placeholder gets its grant silently, because no client waits for a
// reply.
func (q *Queue) handleFree(w *Waiter, now int64) {
	leaseEnd := now + w.Kind.Lease().Milliseconds()
	if !q.grant(w, leaseEnd) {
		return
	}
	if w.Kind == Placeholder {
		return
	}
	q.endWait(w)
	q.emit(Grant, w)
}

// leave removes a request that has got its reply. It also removes the entries that held rows for the request: the
// transaction's placeholders, and the grants of its lock queries.
func (q *Queue) leave(w *Waiter) {
	q.endWait(w)
	q.remove(w)
	q.cancel(filter(q.byXID[w.XID], func(other *Waiter) bool {
		isQueryGrant := other.Kind != Reservation && other.state == granted
		return other.Kind == Placeholder || isQueryGrant
	}))
}

// endWait records that a request has ended without a refusal.
func (q *Queue) endWait(w *Waiter) {
	if w.state != gone {
		delete(q.refusals, w.XID)
	}
	if w.waitedRow != "" {
		q.graph.End(w.XID, string(w.waitedRow))
		q.effects = append(q.effects, Effect{Action: Waited, Waiter: w, Row: w.waitedRow})
	}
}

// cancel removes requests and grants from the queue.
func (q *Queue) cancel(waiters []*Waiter) {
	for _, w := range waiters {
		if w.state == granted {
			// Requests that must still wait for this transaction add their waits again after their next try.
			q.graph.Release(w.XID)
		}
		q.remove(w)
	}
}

// handleDecided removes a transaction's waits from the wait-for graph.
//
// A committing transaction has also released its rows, so the waits for it are removed too. Otherwise a TCC confirm
// that requests another row could close a false cycle with the transactions that have just waited for it.
func (q *Queue) handleDecided(e Decided) {
	q.graph.Forget(e.XID)
	if !txn.RollingBack(e.Status) {
		q.graph.Release(e.XID)
	}
	delete(q.refusals, e.XID)
}

// tick ends the waits, grants and recorded refusals that have expired.
func (q *Queue) tick(now int64) {
	q.graph.Expire(now)
	q.yieldToRollbacks(now)
	q.cancel(q.find(func(w *Waiter) bool { return w.state == granted && w.LeaseEnd <= now }))
	q.expire(now)
	maps.DeleteFunc(q.refusals, func(_ string, r refusal) bool { return r.at < now-refusalTTL.Milliseconds() })
}
