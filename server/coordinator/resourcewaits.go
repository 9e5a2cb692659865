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

// resourceWaits tracks the transactions whose phase two is waiting for a resource, because its resource manager is unreachable
// or keeps failing. It is used to retry these transactions as soon as a resource manager connects. It also lets the log
// have one message per resource, however many transactions wait.
type resourceWaits struct {
	// nonEmpty is false if resources is empty, which is the usual case. Callers can then skip the mutex.
	nonEmpty  atomic.Bool
	mu        sync.Mutex
	resources map[string]*resourceWait
}

// resourceWait holds the transactions that wait for one resource.
type resourceWait struct {
	// xids holds the waiting transactions, keyed by XID.
	xids  map[string]waitingTransaction
	since time.Time
	// xid, businessKey, client and reason describe the last failed attempt.
	xid, businessKey, client, reason string
	alarm                            Alarm
	// lastSweep is the time of the last sweep.
	lastSweep time.Time
}

// waitingTransaction is a transaction that waits for a resource.
type waitingTransaction struct {
	// client is the id of the client that registered the branch.
	client string
	// reason is the last error message, truncated to maxReason.
	reason string
	// retryPending is true if a retry is already scheduled or in flight.
	retryPending bool
	// failedAt is the time of the last failure.
	failedAt time.Time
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
func (w *resourceWaits) add(now time.Time, resource, xid, businessKey, client, reason string) {
	w.nonEmpty.Store(true)
	w.mu.Lock()
	defer w.mu.Unlock()
	waiting := w.resources[resource]
	if waiting == nil {
		waiting = &resourceWait{xids: make(map[string]waitingTransaction)}
		w.resources[resource] = waiting
	}
	if len(waiting.xids) == 0 {
		waiting.since = now
		waiting.lastSweep = now
	}
	waiting.xid = xid
	waiting.businessKey = businessKey
	waiting.client = client
	waiting.reason = reason
	if _, known := waiting.xids[xid]; known || len(waiting.xids) < maxWaiting {
		waiting.xids[xid] = waitingTransaction{client: client, reason: strings.Clone(protocol.Truncate(reason, maxReason)), failedAt: now}
	}
}

// markSent records that a phase-two request for the transaction is being sent to the resource. Until that request has
// failed, a reconnecting service must not trigger another retry, or a TCC confirm could run twice concurrently.
func (w *resourceWaits) markSent(resource, xid string) {
	if !w.nonEmpty.Load() {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if waiting := w.resources[resource]; waiting != nil {
		if tx, ok := waiting.xids[xid]; ok {
			tx.retryPending = true
			waiting.xids[xid] = tx
		}
	}
}

// remove records that a transaction no longer waits for the resource.
func (w *resourceWaits) remove(resource, xid string) {
	if !w.nonEmpty.Load() {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if waiting := w.resources[resource]; waiting != nil {
		delete(waiting.xids, xid)
	}
}

// forget removes a transaction from all resources.
func (w *resourceWaits) forget(xid string) {
	if !w.nonEmpty.Load() {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, waiting := range w.resources {
		delete(waiting.xids, xid)
	}
}

// resourceUp returns the transactions to retry because a resource is available again. See markForRetry.
func (w *resourceWaits) resourceUp(resource string) []string {
	w.mu.Lock()
	defer w.mu.Unlock()
	if waiting := w.resources[resource]; waiting != nil {
		return waiting.markForRetry("")
	}
	return nil
}

// applicationUp is like resourceUp, for all branches that clients of the application have registered, whatever their
// resource.
func (w *resourceWaits) applicationUp(application string) (xids []string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, resource := range slices.Sorted(maps.Keys(w.resources)) {
		xids = append(xids, w.resources[resource].markForRetry(application+":")...)
	}
	return xids
}

// markForRetry returns the sorted XIDs of the waiting transactions that have no retry pending and whose client id starts
// with prefix. It marks them as being retried.
func (w *resourceWait) markForRetry(prefix string) (xids []string) {
	for xid, tx := range w.xids {
		if !tx.retryPending && strings.HasPrefix(tx.client, prefix) {
			tx.retryPending = true
			w.xids[xid] = tx
			xids = append(xids, xid)
		}
	}
	// Sort only the result, not all of xids. Thousands of clients may register while thousands of transactions wait.
	slices.Sort(xids)
	return xids
}

// sweep removes the transactions whose last failure is at least maxAge in the past. It runs at most once in that
// period.
func (w *resourceWait) sweep(now time.Time, maxAge time.Duration) {
	if now.Sub(w.lastSweep) < maxAge {
		return
	}
	w.lastSweep = now
	maps.DeleteFunc(w.xids, func(_ string, tx waitingTransaction) bool { return now.Sub(tx.failedAt) >= maxAge })
}

// logSummary logs a rate-limited warning for each resource that transactions wait for, and a message when the wait has
// ended. It also sweeps out the transactions that have not failed within maxAge.
func (w *resourceWaits) logSummary(now time.Time, maxAge time.Duration, logger *slog.Logger) {
	if !w.nonEmpty.Load() {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	for resource, waiting := range w.resources {
		waiting.sweep(now, maxAge)
		waitedFor := now.Sub(waiting.since).Round(time.Second)
		redacted := protocol.HideCredentials(resource)
		switch {
		case len(waiting.xids) > 0:
			if waiting.alarm.Ring(now) {
				logger.Warn("decided transactions wait for a resource manager", "resource", redacted, "transactions", len(waiting.xids),
					"since", waitedFor, "xid", waiting.xid, "client", waiting.client, "reason", redact.Text(strings.ReplaceAll(waiting.reason, resource, redacted)),
					"see", advice.Show(waiting.xid), "business_key", waiting.businessKey)
			}
		case waiting.alarm.End():
			logger.Info("no transaction waits for the resource manager any more", "resource", redacted, "after", waitedFor)
		case waiting.alarm.Silent(now):
			delete(w.resources, resource)
		}
	}
	w.nonEmpty.Store(len(w.resources) > 0)
}

// maxReason limits the length of waitingTransaction.reason, in bytes.
const maxReason = 2000
