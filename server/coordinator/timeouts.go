package coordinator

import (
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/server/txn"
	"github.com/qiao-tx/qiao/storage"
)

// timeOuts tracks the transactions that were rolled back because they timed out, for logs and diagnostics. The
// applications may never report these timeouts themselves, because a service has died or is blocked on a database lock.
type timeOuts struct {
	mu sync.Mutex
	// count is the total number of timeouts. unlogged is the number of timeouts since the last log message.
	count, untold int
	last          storage.State
	alarm         Alarm
	// samples holds samples of the totals from the last LateFor, oldest first.
	lately []lateCount
}

// lateCount is a sample of the total numbers of timed-out and of begun transactions.
type lateCount struct {
	at    time.Time
	count int
	begun uint64
}

const (
	// LateFor is the period that Late covers.
	LateFor = 5 * time.Minute
	// lateEvery is the interval between samples.
	lateEvery = 10 * time.Second
)

// Late summarizes the transactions that were rolled back in the last LateFor because they timed out.
type Late struct {
	Count int
	// Begun is the number of transactions that began in the same period.
	Begun uint64
	// Last is the state of the transaction that timed out most recently, at the time of its timeout.
	Last storage.State
}

// isLate reports whether the decision that e has caused is a rollback because of a timeout. This includes rollback
// requests that are marked as Late: the Go SDK requests the rollback of a timed-out transaction before the coordinator
// would start it.
func isLate(e txn.Event, decided protocol.GlobalStatus) bool {
	switch decided {
	case protocol.StatusTimeoutRollbacking, protocol.StatusTimeoutRollbacked:
		return true
	case protocol.StatusRollbacking, protocol.StatusRollbacked:
		asked, is := e.(txn.Rollback)
		return is && asked.Late
	}
	return false
}

// add records a transaction that has timed out.
func (t *timeOuts) add(s *storage.State) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.count++
	t.untold++
	t.last = *s
}

// logSummary takes a sample if it is due, and logs a rate-limited warning about new timeouts. begun is the total number
// of begun transactions.
func (t *timeOuts) logSummary(now time.Time, begun uint64, log *slog.Logger) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if n := len(t.lately); n == 0 || now.Sub(t.lately[n-1].at) >= lateEvery {
		t.lately = slices.DeleteFunc(t.lately, func(c lateCount) bool { return now.Sub(c.at) > LateFor })
		t.lately = append(t.lately, lateCount{now, t.count, begun})
	}
	switch {
	case t.untold > 0:
		if t.alarm.Ring(now) {
			g := &t.last.Global
			log.Warn("global transactions were rolled back because they took too long: a service has died or hangs, perhaps for a lock in its database",
				"transactions", t.untold, "xid", t.last.XID, "name", g.Name, "application", g.ApplicationID,
				"business_key", g.BusinessKey())
			t.untold = 0
		}
	case t.alarm.Silent(now):
		t.alarm = Alarm{}
	default:
		t.alarm.End()
	}
}

// list summarizes the timeouts since the oldest sample.
func (t *timeOuts) list(begun uint64) (l Late) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if len(t.lately) == 0 {
		return l
	}
	since := t.lately[0]
	return Late{Count: t.count - since.count, Begun: begun - since.begun, Last: t.last}
}
