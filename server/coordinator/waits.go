package coordinator

import (
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/qiao-tx/qiao/internal/redact"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/server/advice"
	"github.com/qiao-tx/qiao/server/txn"
)

// waits knows which transactions wait for which resource: its manager is away, or fails to
// do what it is told. The log hears of it by the resource, however many wait.
type waits struct {
	// any: there may be something to forget. Most of the time nothing waits.
	any       atomic.Bool
	mu        sync.Mutex
	resources map[string]*wait
}

// wait is what waits for one resource.
type wait struct {
	// xids are the transactions.
	xids  map[string]waitingTransaction
	since time.Time
	// xid, key, client and reason are those of the last attempt.
	xid, key, client, reason string
	alarm                    Alarm
	// swept is when the transactions were last looked through for those that are elsewhere.
	swept time.Time
}

// waitingTransaction is a transaction that waits for a resource.
type waitingTransaction struct {
	// client registered the branch.
	client string
	// reason is the beginning of its last error.
	reason string
	// again: it is tried again already, or will be.
	again bool
	// failed is when it did last.
	failed time.Time
}

// maxWaiting caps the transactions remembered for one resource; the others are found by
// their due time.
const maxWaiting = 100_000

// takenOverAfter is how long after its last failure a transaction is not this server's any more: it would have been tried again a few
// times, so another server of the store has taken it over, and has perhaps ended it.
func takenOverAfter(m *txn.Machine) time.Duration {
	return 4 * time.Duration(m.RetryMaxMillis+m.AnswerMillis) * time.Millisecond
}

// add remembers that a transaction waits for a resource.
func (w *waits) add(now time.Time, resource, x, key, client, reason string) {
	w.any.Store(true)
	w.mu.Lock()
	defer w.mu.Unlock()
	of := w.resources[resource]
	if of == nil {
		of = &wait{xids: make(map[string]waitingTransaction)}
		w.resources[resource] = of
	}
	if len(of.xids) == 0 {
		of.since, of.swept = now, now
	}
	of.xid, of.key, of.client, of.reason = x, key, client, reason
	if _, known := of.xids[x]; known || len(of.xids) < maxWaiting {
		of.xids[x] = waitingTransaction{client: client, reason: strings.Clone(protocol.Truncate(reason, maxReason)), failed: now}
	}
}

// markSent is for a transaction whose phase-two request to a resource leaves. Until that has failed, the return of a
// service is no reason to give it again: a confirm would run twice at once.
func (w *waits) markSent(resource, x string) {
	if !w.any.Load() {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if of := w.resources[resource]; of != nil {
		if one, waits := of.xids[x]; waits {
			one.again = true
			of.xids[x] = one
		}
	}
}

// remove is for a transaction that waits for a resource no more.
func (w *waits) remove(resource, x string) {
	if !w.any.Load() {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if of := w.resources[resource]; of != nil {
		delete(of.xids, x)
	}
}

// forget is for a transaction that waits for no resource any more.
func (w *waits) forget(x string) {
	if !w.any.Load() {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, of := range w.resources {
		delete(of.xids, x)
	}
}

// up returns the transactions that wait for a resource and are not tried again yet.
func (w *waits) up(resource string) []string {
	w.mu.Lock()
	defer w.mu.Unlock()
	if of := w.resources[resource]; of != nil {
		return of.tryAgain("")
	}
	return nil
}

// upOf returns those that wait for any resource of an application.
func (w *waits) upOf(application string) (again []string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, resource := range slices.Sorted(maps.Keys(w.resources)) {
		again = append(again, w.resources[resource].tryAgain(application+":")...)
	}
	return again
}

// tryAgain returns the transactions that are not tried again yet, whose client's id has
// the prefix.
func (of *wait) tryAgain(prefix string) (again []string) {
	for x, one := range of.xids {
		if !one.again && strings.HasPrefix(one.client, prefix) {
			one.again = true
			of.xids[x] = one
			again = append(again, x)
		}
	}
	slices.Sort(again) // these alone: thousands of clients may register while as many transactions wait
	return again
}

// sweep forgets, now and then, what has not failed for a time.
func (of *wait) sweep(now time.Time, old time.Duration) {
	if now.Sub(of.swept) < old {
		return
	}
	of.swept = now
	maps.DeleteFunc(of.xids, func(_ string, one waitingTransaction) bool { return now.Sub(one.failed) >= old })
}

// logSummary logs what waits, and what waits no more. What has not failed for the time old is forgotten.
func (w *waits) logSummary(now time.Time, old time.Duration, logger *slog.Logger) {
	if !w.any.Load() {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	for resource, of := range w.resources {
		of.sweep(now, old)
		lasts, shown := now.Sub(of.since).Round(time.Second), protocol.HideCredentials(resource)
		switch {
		case len(of.xids) > 0:
			if of.alarm.Ring(now) {
				logger.Warn("decided transactions wait for a resource manager", "resource", shown, "transactions", len(of.xids),
					"since", lasts, "xid", of.xid, "client", of.client, "reason", redact.Text(strings.ReplaceAll(of.reason, resource, shown)),
					"see", advice.Show(of.xid), "business_key", of.key)
			}
		case of.alarm.End():
			logger.Info("no transaction waits for the resource manager any more", "resource", shown, "after", lasts)
		case of.alarm.Silent(now):
			delete(w.resources, resource)
		}
	}
	w.any.Store(len(w.resources) > 0)
}

// maxReason bounds the reason that is kept for a wait.
const maxReason = 2000
