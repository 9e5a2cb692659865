package xa

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/qiao-tx/qiao/datasource/wrap"
	"github.com/qiao-tx/qiao/internal/sleep"
)

// This file detects self-deadlocks. Suppose that one XA branch updates a row and is
// prepared, and a second branch of the same global transaction updates the same row.
// The second branch waits for a lock that is released only when the global
// transaction ends. So a statement that runs for long is probed: another connection
// asks the database what the statement waits for.

// probeInterval is how long a statement runs before the first check for a self-deadlock, and the interval between later
// checks.
const probeInterval = time.Second

// verdict is the result of probing a slow statement for a self-deadlock. Higher values mean stronger evidence, and
// deadlocked means proof.
type verdict uint8

const (
	// unrelated means that the statement was not found to wait for its own global transaction.
	unrelated verdict = iota
	// suspected means that the statement's global transaction has a prepared branch on the server, but that branch's
	// locks are unknown.
	suspected
	deadlocked
)

// waiter holds the state of the probes of a statement that has run for longer than probeInterval.
type waiter struct {
	tx *localTx
	st *statement
	// The remaining fields are used only on MySQL. comparedBranches is the number of
	// earlier branches whose recorded statements (footprints) are known not to lock
	// the rows of this statement.
	comparedBranches int
	// probeCount counts the readings of InnoDB's status.
	probeCount int
	// preparedSince maps each prepared InnoDB transaction to the number of the probe
	// that first saw it. From these numbers, the probes deduce which transactions
	// belong to the statement's own global transaction.
	preparedSince map[string]int
	// foreignSince does the same for the rows of XA RECOVER that belong to other global transactions.
	foreignSince map[string]int
}

// runWithDeadlockProbe runs a statement and cancels it in case of a self-deadlock, that is, if it waits for a lock of a prepared
// branch of its own global transaction. That branch keeps its locks until the global transaction ends, which in turn
// waits for the statement. The database cannot detect the deadlock, because it sees only the first of these waits.
func (t *localTx) runWithDeadlockProbe(ctx context.Context, st *statement, work func() error) error {
	probing, stop := context.WithCancel(ctx)
	defer stop()
	result := make(chan verdict, 1)
	timer := time.AfterFunc(probeInterval, func() {
		w := &waiter{tx: t, st: st}
		result <- w.run(probing)
	})
	err := work()
	if timer.Stop() { // the statement ended before the first probe
		return err
	}

	stop()
	v := <-result // waiting also keeps a late interrupt from hitting the next statement
	switch {
	case err == nil:
		return nil
	case v == deadlocked:
		return fmt.Errorf("%w (%w)", ErrSelfDeadlock, wrap.NotRepeatable(err))
	case v == suspected && (ctx.Err() != nil || t.branch.doomed.Load()): // The context or a rollback request has ended the statement.
		return fmt.Errorf("%w (it may have waited for a lock of an earlier XA branch of its own global transaction: %s)", err, ownBranchRemedy)
	}
	return err
}

// run probes the statement until ctx ends, interrupts it if it is deadlocked, and returns the strongest verdict.
func (w *waiter) run(ctx context.Context) (strongest verdict) {
	for {
		v := w.probe(ctx)
		if v == deadlocked && ctx.Err() == nil {
			ctx, cancel := cleanupContext(ctx)
			w.tx.conn.res.interrupt(ctx, w.tx.branch)
			cancel()
		}
		strongest = max(strongest, v)
		if sleep.For(ctx, probeInterval) != nil {
			return strongest
		}
	}
}

// probe runs one check on a connection of the phase-two pool. Errors are only logged.
func (w *waiter) probe(ctx context.Context) (v verdict) {
	r := w.tx.conn.res
	select {
	case r.probeSemaphore <- struct{}{}:
		defer func() { <-r.probeSemaphore }()
	case <-ctx.Done():
		return unrelated
	}
	ctx, cancel := context.WithTimeout(ctx, cleanupTimeout)
	defer cancel()
	err := r.borrow(ctx, func(s querier) (err error) {
		if marked, _ := queryInt(ctx, s, r.db.markedBlockersSQL(markerOf(w.tx.xid), w.tx.branch.origin.sessionID)); marked > 0 {
			v = deadlocked
			return nil
		}
		v, err = r.db.probe(ctx, s, w)
		return err
	})
	if err != nil {
		r.cfg.Log.Debug("cannot see what a slow statement waits for", "xid", w.tx.xid, "err", err)
	}
	return v
}

// postgresBlockers is a query that lists the prepared transactions that block a session, or block the sessions that it
// queues behind. It returns one row of space-separated names for each blocked session.
//
// A prepared transaction appears as pid 0 in pg_blocking_pids, and with a NULL pid in pg_locks. Its name is found
// through the lock that it holds on its own transaction id. The query needs no privileges.
const postgresBlockers = `WITH RECURSIVE
	queue (pid) AS (SELECT %d UNION SELECT unnest(pg_blocking_pids(pid)) FROM queue),
	locks AS (SELECT *, (locktype, database, relation, page, tuple, transactionid, classid, objid, objsubid)::text AS object
		FROM pg_locks)
SELECT string_agg(p.gid, ' ') FROM queue
JOIN locks wanted ON wanted.pid = queue.pid AND NOT wanted.granted
JOIN locks held ON held.pid IS NULL AND held.object = wanted.object
JOIN locks id ON id.pid IS NULL AND id.virtualtransaction = held.virtualtransaction
JOIN pg_prepared_xacts p ON p.transaction = id.transactionid
WHERE 0 = ANY (pg_blocking_pids(queue.pid)) GROUP BY queue.pid`

// probe reports a deadlock if the statement, or a session that it queues behind, waits for a lock whose prepared
// holders all belong to the statement's global transaction.
func (d *postgresDatabase) probe(ctx context.Context, s querier, w *waiter) (verdict, error) {
	names, err := d.listPrepared(ctx, s)
	if err != nil {
		return unrelated, err
	}
	hasPreparedBranch := slices.ContainsFunc(names, func(n branchName) bool { return n.xid == w.tx.xid })
	if !hasPreparedBranch {
		return unrelated, nil
	}

	isForeign := func(gid string) bool {
		n, _ := nameOfGID(gid)
		return n.xid != w.tx.xid
	}
	rows, err := d.queryBlockers(ctx, s, w.tx)
	for _, row := range rows {
		if !slices.ContainsFunc(strings.Split(text(row[0]), " "), isForeign) {
			return deadlocked, nil
		}
	}
	return unrelated, err
}

// postgresQueue is a query for a session and the sessions that it waits for, directly or through others.
const postgresQueue = "WITH RECURSIVE queue (pid) AS (SELECT %d UNION SELECT unnest(pg_blocking_pids(pid)) FROM queue) SELECT pid FROM queue"

// findOpenBlocker returns the unprepared branch among candidates that the statement of t waits for, or nil.
func (d *postgresDatabase) findOpenBlocker(ctx context.Context, s querier, t *localTx, candidates []*branch) (*branch, error) {
	open := slices.DeleteFunc(slices.Clone(candidates), (*branch).phaseOneEnded)
	if len(open) == 0 {
		return nil, nil
	}
	rows, err := s.query(ctx, fmt.Sprintf("/*NO LOAD BALANCE*/ "+postgresQueue, t.branch.origin.Session))
	for _, b := range open {
		if slices.ContainsFunc(rows, func(row []any) bool { return text(row[0]) == text(b.origin.Session) }) {
			return b, nil
		}
	}
	return nil, err
}

// queryBlockers runs the query postgresBlockers for the session of t.
func (d *postgresDatabase) queryBlockers(ctx context.Context, s querier, t *localTx) ([][]any, error) {
	// The prefix keeps Pgpool-II from sending the query to a replica.
	return s.query(ctx, "/*NO LOAD BALANCE*/ "+fmt.Sprintf(postgresBlockers, t.branch.origin.Session))
}
