package appbench

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/internal/errdoc"
	"github.com/qiao-tx/qiao/internal/sqlerr"
	"github.com/qiao-tx/qiao/tm"
)

// tally collects the outcomes and latencies of the simulated customer orders in one
// benchmark measurement. A measurement runs in one or more time slices, called
// turns. An order commits, fails, or is declined: rolled back on purpose.
//
// The outcome of every order is counted, so that failures during the warm-up are not hidden. The rate counts only the
// commits within the timed window of each turn. The latencies also include commits after the window, because these may
// be the slowest.
type tally struct {
	// from and until delimit the timed window of the current turn.
	from, until time.Time
	// timedDuration is the total length of the timed windows of all turns.
	timedDuration time.Duration

	mu     sync.Mutex
	result *Result
	// amounts holds the total of the committed orders for each account. An account
	// is a sum over a table, which must have changed by this amount in the end.
	amounts []int64
	// timedCommits is the number of commits within the timed windows.
	timedCommits int
	latencies    []time.Duration
	// totalLatency is the sum of the latencies of all orders, committed or not.
	totalLatency time.Duration
}

// start begins a turn. Its timed window opens after the duration untimed, and stays open for the duration timed.
func (t *tally) start(untimed, timed time.Duration) {
	t.from = time.Now().Add(untimed)
	t.until = t.from.Add(timed)
	t.timedDuration += timed
}

// record counts the outcome of an order that began at the given time and has just ended with err.
func (t *tally) record(o Order, began time.Time, err error) {
	now := time.Now()
	t.mu.Lock()
	defer t.mu.Unlock()
	t.totalLatency += now.Sub(began)
	r := t.result
	switch {
	case err == nil:
		r.Committed++
		for i, amount := range o.amounts {
			t.amounts[i] += amount
		}
		if !t.from.IsZero() && now.After(t.from) { // from is zero during the warm-up
			t.latencies = append(t.latencies, now.Sub(began))
			if now.Before(t.until) {
				t.timedCommits++
			}
		}
	case isDeclined(err):
		r.Declined++
	default:
		r.Failed++
		cause := causeOf(err)
		if i := slices.IndexFunc(r.Failures, func(f Failure) bool { return f.Cause == cause }); i >= 0 {
			r.Failures[i].Count++
		} else {
			r.Failures = append(r.Failures, Failure{Cause: cause, Count: 1, Example: errdoc.Strip(err.Error())})
		}
	}
}

func (t *tally) meanLatency() time.Duration {
	r := t.result
	return t.totalLatency / time.Duration(max(r.Committed+r.Declined+r.Failed, 1))
}

// isDeclined reports whether an order was declined and rolled back without an error. It compares the messages, because
// errors.Is would also match if the rollback had failed.
func isDeclined(err error) bool { return err.Error() == ErrDeclined.Error() }

// finish computes the rate and the latency percentiles, and sorts the failures by frequency.
func (t *tally) finish() {
	r := t.result
	r.Rate = float64(t.timedCommits) / t.timedDuration.Seconds()
	slices.SortStableFunc(r.Failures, func(a, b Failure) int { return b.Count - a.Count })
	if n := len(t.latencies); n > 0 {
		slices.Sort(t.latencies)
		r.P50 = new(milliseconds(t.latencies[n/2]))
		r.P99 = new(milliseconds(t.latencies[n*99/100]))
	}
}

func milliseconds(d time.Duration) float64 { return d.Seconds() * 1000 }

// causeOf classifies the error of a failed order. A service in another process reports the cause itself, by returning a
// *Failure.
func causeOf(err error) string {
	if f, ok := errors.AsType[*Failure](err); ok {
		return f.Cause
	}
	const (
		mysqlDeadlock              = 1213
		mysqlLockWaitTimeout       = 1205
		mysqlTooManyConnections    = 1040
		postgresDeadlock           = "40P01"
		postgresLockNotAvailable   = "55P03"
		postgresTooManyConnections = "53300"
		sqliteBusy                 = 5
		sqlitePrimaryCodeMask      = 0xff // an extended result code has its primary code in the low byte
	)
	number := sqlerr.MySQLNumber(err)
	state := sqlerr.SQLState(err)
	switch {
	case errors.Is(err, ErrDeclined): // the order was declined, and then its rollback failed
		return "rollback error"
	case number == mysqlDeadlock, state == postgresDeadlock:
		return "database deadlock"
	case number == mysqlLockWaitTimeout, state == postgresLockNotAvailable, sqlerr.SQLiteCode(err)&sqlitePrimaryCodeMask == sqliteBusy:
		return "database lock wait"
	case number == mysqlTooManyConnections, state == postgresTooManyConnections:
		return "too many connections"
	case errors.Is(err, tm.ErrDeadlock):
		return "global deadlock"
	case errors.Is(err, tm.ErrLockConflict):
		return "lock conflict"
	case errors.Is(err, tm.ErrOutcomeUnknown):
		return "outcome unknown"
	case errors.Is(err, context.DeadlineExceeded), errors.Is(err, tm.ErrTimedOut):
		return "timeout"
	case errors.Is(err, tm.ErrUnavailable):
		return "no coordinator"
	case errors.Is(err, datasource.ErrUnsupported), errors.Is(err, datasource.ErrNoPrimaryKey):
		return "statement refused"
	}
	return "other"
}
