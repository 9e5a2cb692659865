package xa

import (
	"context"
	"reflect"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/qiao-tx/qiao/datasource/internal/poolwatch"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/internal/sleep"
)

// blockerQueryDelay is how long a statement must have run before the database is queried for its blockers.
const blockerQueryDelay = 2 * time.Millisecond

// runWithPoolWatch runs a statement under the watch of package poolwatch, which detects deadlocks between row locks and
// a limited connection pool. In such a deadlock all connections wait for rows, and the transaction that holds the rows
// waits for a connection. If poolwatch picks this statement as the victim, the statement is cancelled to free its
// connection.
func (t *localTx) runWithPoolWatch(ctx context.Context, st *statement, work func() error) (err error) {
	r := t.conn.res
	running, stop := context.WithCancel(ctx)
	defer stop()
	var interrupting sync.WaitGroup
	failure := make(chan error, 1)
	started := make(chan struct{})
	finder := &blockerFinder{tx: t, wanted: footprintOf(st), started: time.Now()}
	w := &poolwatch.Waiter{
		XID:       t.xid,
		BlockedBy: func(xid string) bool { return finder.waitsFor(ctx, xid) },
		Fail: func(err error) {
			failure <- err
			interrupting.Go(func() {
				select {
				case <-started:
					t.interruptWhile(running)
				case <-running.Done():
				}
			})
		},
	}
	r.poolWatch.Enter(w)
	if len(failure) > 0 { // Enter has already picked the statement as the victim
		return <-failure
	}
	close(started)
	defer func() { // deferred, because a function passed to Lend may panic
		r.poolWatch.Leave(w, err)
		stop()
		interrupting.Wait() // keeps a late interrupt from hitting the next statement
		if err != nil && len(failure) > 0 {
			err = <-failure
		}
	}()
	return work()
}

// interruptWhile interrupts the branch's statement, with backoff, until the context running ends. One interrupt is not
// enough, because it has no effect if it reaches the server before the statement does.
func (t *localTx) interruptWhile(running context.Context) {
	for wait := pollInterval; running.Err() == nil; wait *= 2 {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(running), cleanupTimeout)
		t.conn.res.interrupt(ctx, t.branch)
		cancel()
		_ = sleep.For(running, wait)
	}
}

// blockerFinder determines which global transactions a running statement waits for.
type blockerFinder struct {
	tx      *localTx
	wanted  footprint // the statement's SQL and arguments
	started time.Time
	proven  sync.Map // set of *branch known to block it; a branch keeps its locks until phase two
}

// waitsFor reports whether the statement waits for a branch that this data source
// keeps for xid. If xid is "", a branch of any global transaction counts. It
// first tries two cheap proofs: an earlier result, and an identical statement among
// the footprints (the recorded locking statements) of a branch. Then it asks the
// database.
func (b *blockerFinder) waitsFor(ctx context.Context, xid string) bool {
	r := b.tx.conn.res
	holders := r.branches.holdersIn(xid, b.tx.branch)
	for _, holder := range holders {
		repeated := func(earlier footprint) bool { return b.wanted.repeats(r.cfg.Dialect, earlier) }
		if _, ok := b.proven.Load(holder); ok {
			return true
		}
		if slices.ContainsFunc(holder.footprints(), repeated) {
			return true
		}
	}
	if len(holders) == 0 || time.Since(b.started) < blockerQueryDelay {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, cleanupTimeout)
	defer cancel()
	// an error means no proof, and no statement is failed without proof
	holder, _ := r.db.findBlocker(ctx, b.tx, b.wanted, holders)
	b.proven.Store(holder, true) // A nil holder is harmless, because it matches no branch.
	return holder != nil
}

// repeats reports whether f is the same UPDATE or DELETE as earlier, with the same arguments. If so, f needs the rows
// that earlier has locked.
func (f footprint) repeats(d schema.Dialect, earlier footprint) bool {
	verb := sqlparse.Verb(d, f.query)
	if verb != "UPDATE" && verb != "DELETE" {
		return false
	}
	identical := f.query == earlier.query && reflect.DeepEqual(f.args, earlier.args)
	return identical && !unrepeatablePattern.MatchString(f.query)
}

func (d *postgresDatabase) findBlocker(ctx context.Context, t *localTx, _ footprint, candidates []*branch) (found *branch, err error) {
	err = t.conn.res.borrow(ctx, func(s querier) error {
		rows, err := d.queryBlockers(ctx, s, t)
		for _, row := range rows {
			for gid := range strings.SplitSeq(text(row[0]), " ") {
				n, _ := nameOfGID(gid)
				if i := slices.IndexFunc(candidates, func(b *branch) bool { return b.name == n }); i >= 0 {
					found = candidates[i]
				}
			}
		}
		if found == nil && err == nil {
			found, err = d.findOpenBlocker(ctx, s, t, candidates)
		}
		return err
	})
	return found, err
}
