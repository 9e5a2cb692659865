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

// probeInterval is how long a statement runs before, and between, looks at what it waits for.
const probeInterval = time.Second

// verdict is what a probe has found out about a slow statement.
type verdict uint8

const (
	// unrelated: it does not wait for its own global transaction.
	unrelated verdict = iota
	// suspected: its global transaction has a prepared branch on the server, whose locks are unknown.
	suspected
	deadlocked
)

// waiter is a statement that has run for longer than probeInterval.
type waiter struct {
	tx *localTx
	st *statement
	// compared counts the earlier branches whose footprints it does not overlap.
	compared int
	// probes counts the looks at InnoDB's status. The maps say since which of them a prepared transaction of InnoDB has
	// been there, and a row of XA RECOVER that is not of the waiter's global transaction.
	probes            int
	prepared, foreign map[string]int
}

// watch runs a statement, and cancels it if it waits for a prepared branch of its own global transaction. The database
// cannot see that deadlock: it does not know that the branch waits for the statement.
func (t *localTx) watch(ctx context.Context, st *statement, work func() error) error {
	probing, stop := context.WithCancel(ctx)
	defer stop()
	found := make(chan verdict, 1)
	timer := time.AfterFunc(probeInterval, func() { found <- (&waiter{tx: t, st: st}).run(probing) })
	err := work()
	if timer.Stop() {
		return err
	}
	stop()
	switch v := <-found; { // also keeps an interruption from hitting the next statement
	case err == nil:
	case v == deadlocked:
		return fmt.Errorf("%w (%w)", ErrSelfDeadlock, wrap.NotRepeatable(err))
	case v == suspected && (ctx.Err() != nil || t.branch.doomed.Load()):
		return fmt.Errorf("%w (it may have waited for a lock of an earlier XA branch of its own global transaction: "+
			"change a row in one local transaction only)", err)
	}
	return err
}

// run probes until ctx ends, and returns the strongest verdict.
func (w *waiter) run(ctx context.Context) (strongest verdict) {
	for {
		v := w.probe(ctx)
		if v == deadlocked && ctx.Err() == nil {
			ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), cleanupWait)
			w.tx.conn.res.interrupt(ctx, w.tx.branch)
			cancel()
		}
		strongest = max(strongest, v)
		if sleep.For(ctx, probeInterval) != nil {
			return strongest
		}
	}
}

func (w *waiter) probe(ctx context.Context) (v verdict) {
	r := w.tx.conn.res
	select {
	case r.probing <- struct{}{}:
		defer func() { <-r.probing }()
	case <-ctx.Done():
		return unrelated
	}
	ctx, cancel := context.WithTimeout(ctx, cleanupWait)
	defer cancel()
	err := r.borrow(ctx, func(s querier) (err error) {
		v, err = r.db.probe(ctx, s, w)
		return err
	})
	if err != nil {
		r.cfg.Log.Debug("cannot see what a slow statement waits for", "xid", w.tx.xid, "err", err)
	}
	return v
}

// postgresBlockers lists, for a session and for those that it queues behind, the prepared transactions that hold the
// lock that it waits for. A prepared transaction has the pid 0 as a blocker and none in pg_locks, where the lock on its
// own id leads to its name. Every role may read all of this.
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

func (d *postgresDatabase) probe(ctx context.Context, s querier, w *waiter) (verdict, error) {
	names, err := d.prepared(ctx, s)
	if !slices.ContainsFunc(names, func(n name) bool { return n.xid == w.tx.xid }) {
		return unrelated, err
	}
	foreign := func(gid string) bool {
		n, _ := nameOfGID(gid)
		return n.xid != w.tx.xid
	}
	rows, err := d.blockers(ctx, s, w.tx)
	for _, row := range rows {
		if !slices.ContainsFunc(strings.Split(text(row[0]), " "), foreign) {
			return deadlocked, nil
		}
	}
	return unrelated, err
}

func (d *postgresDatabase) blockers(ctx context.Context, s querier, t *localTx) ([][]any, error) {
	// The prefix keeps Pgpool-II from asking a replica.
	return s.query(ctx, "/*NO LOAD BALANCE*/ "+fmt.Sprintf(postgresBlockers, t.branch.origin.Session))
}
