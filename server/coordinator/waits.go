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

// waits tracks the transactions whose phase two is waiting for a resource, because its resource manager is unreachable
// or keeps failing. It is used to retry these transactions as soon as a resource manager connects. It also lets the log
// have one message per resource, however many transactions wait.
type waits struct {
	// nonEmpty is false if resources is empty, which is the usual case. Callers can then skip the mutex.
	any       atomic.Bool
	mu        sync.Mutex
	resources map[string]*wait
}

// wait holds the transactions that wait for one resource.
type wait struct {
	// xids holds the waiting transactions, keyed by XID.
	xids  map[string]waitingTransaction
	since time.Time
	// xid, businessKey, client and reason describe the last failed attempt.
	xid, key, client, reason string
	alarm                    Alarm
	// lastSweep is the time of the last sweep.
	swept time.Time
}

// waitingTransaction is a transaction that waits for a resource.
type waitingTransaction struct {
	// client is the id of the client that registered the branch.
	client string
	// reason is the last error message, truncated to maxReason.
	reason string
	// retryPending is true if a retry is already scheduled or in flight.
	again bool
	// failedAt is the time of the last failure.
	failed time.Time
}

// maxWaiting limits the transactions that are tracked for one resource. Further transactions are retried only when they
// become due.
const maxWaiting = 100_000

// takenOverAfter returns the time after its last failure at which a transaction is removed from resourceWaits. This
// node would have retried it several times by then. So another node on the store must have taken it over, and may have
// ended it.
func takenOverAfter(m *txn.Machine) time.Duration {
	return 4 * time.Duration(m.RetryMaxMillis+m.AnswerMillis) * time.Millisecond
}

// add records that a transaction waits for a resource, after a failed phase-two request.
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
		of.since = now
		of.swept = now
	}
	of.xid = x
	of.key = key
	of.client = client
	of.reason = reason
	if _, known := of.xids[x]; known || len(of.xids) < maxWaiting {
		of.xids[x] = waitingTransaction{client: client, reason: strings.Clone(protocol.Truncate(reason, maxReason)), failed: now}
	}
}

// markSent records that a phase-two request for the transaction is being sent to the resource. Until that request has
// failed, a reconnecting service must not trigger another retry, or a TCC confirm could run twice concurrently.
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

// remove records that a transaction no longer waits for the resource.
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

// forget removes a transaction from all resources.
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

// resourceUp returns the transactions to retry because a resource is available again. See markForRetry.
func (w *waits) up(resource string) []string {
	w.mu.Lock()
	defer w.mu.Unlock()
	if of := w.resources[resource]; of != nil {
		return of.tryAgain("")
	}
	return nil
}

// applicationUp is like resourceUp, for all branches that clients of the application have registered, whatever their
// resource.
func (w *waits) upOf(application string) (again []string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, resource := range slices.Sorted(maps.Keys(w.resources)) {
		again = append(again, w.resources[resource].tryAgain(application+":")...)
	}
	return again
}

// tryAgain returns the sorted XIDs of the waiting transactions that have no retry pending and whose client id starts
// with prefix. It marks them as being retried.
func (of *wait) tryAgain(prefix string) (again []string) {
	for x, one := range of.xids {
		if !one.again && strings.HasPrefix(one.client, prefix) {
			one.again = true
			of.xids[x] = one
			again = append(again, x)
		}
	}
	// Sort only the result, not all of xids. Thousands of clients may register while thousands of transactions wait.
	slices.Sort(again)
	return again
}

// sweep removes the transactions whose last failure is at least maxAge in the past. It runs at most once in that
// period.
func (of *wait) sweep(now time.Time, old time.Duration) {
	if now.Sub(of.swept) < old {
		return
	}
	of.swept = now
	maps.DeleteFunc(of.xids, func(_ string, one waitingTransaction) bool { return now.Sub(one.failed) >= old })
}

// logSummary logs a rate-limited warning for each resource that transactions wait for, and a message when the wait has
// ended. It also sweeps out the transactions that have not failed within maxAge.
func (w *waits) logSummary(now time.Time, old time.Duration, logger *slog.Logger) {
	if !w.any.Load() {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	for resource, of := range w.resources {
		of.sweep(now, old)
		lasts := now.Sub(of.since).Round(time.Second)
		shown := protocol.HideCredentials(resource)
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

// maxReason limits the length of waitingTransaction.reason, in bytes.
const maxReason = 2000
