package xa_test

import (
	"context"
	"database/sql"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/xa"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/xid"
)

// killRounds can be raised for longer runs, as "make kills" does.
var killRounds = flag.Int("kill-rounds", 15, "how many branches each worker of TestSessionsAreKilled has")

// An operator kills sessions and statements while branches run, are prepared and are finished. The result of each
// Commit must be true, no branch that was reported as failed may be prepared, and no prepared branch may remain at the
// end.
func TestSessionsAreKilled(t *testing.T) {
	onEachDatabase(t, func(t *testing.T, e *env) {
		const workers = 3
		stop := make(chan struct{})
		var killer, working sync.WaitGroup
		var killsPaused atomic.Int32 // while positive, nothing is killed, so that a failed phase two can be retried
		killer.Go(func() { e.killUntil(stop, &killsPaused) })
		var committed [workers]int
		for n := range workers {
			working.Go(func() {
				for round := range *killRounds {
					x := fmt.Sprintf("127.0.0.1:8091:%d%d%05d", time.Now().UnixNano()/1e6, n+1, round)
					if e.addOne(xid.NewContext(t.Context(), x), n+1) == nil {
						committed[n]++
						e.decide(x, true, &killsPaused)
					} else {
						e.decide(x, false, &killsPaused)
					}
				}
			})
		}
		working.Wait()
		close(stop)
		killer.Wait()
		t.Log("committed", committed)
		for _, db := range []*sql.DB{e.db, e.plain} { // idle connections were killed
			db.SetMaxIdleConns(0)
			db.SetMaxIdleConns(2)
		}
		left, err := xa.InDoubt(t.Context(), e.plain, e.dialect)
		require.NoError(t, err)
		for _, b := range left {
			for _, own := range e.tc.branchesOf(b.XID) {
				assert.NotEqual(t, own.ID, b.ID, "a branch is left prepared; it was reported as %v", e.tc.reported(b.ID))
			}
		}
		assert.Equal(t, fmt.Sprint(100+committed[0], 100+committed[1], 100+committed[2]), e.balances())
		e.requireClean()
	})
}

// addOne adds one to an account in a branch.
func (e *env) addOne(ctx context.Context, id int) error {
	tx, err := e.db.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	if _, err := tx.ExecContext(ctx, fmt.Sprintf("UPDATE account SET balance = balance + 1 WHERE id = %d", id)); err != nil {
		_ = tx.Rollback()
		return err
	}
	return tx.Commit()
}

// decide acts as the coordinator. It repeats the phase-two request for each branch of a transaction until the request
// succeeds. It skips branches that were reported as failed in phase one.
func (e *env) decide(x string, commit bool, killsPaused *atomic.Int32) {
	r := e.connector.Resource()
	order := r.Rollback
	done := protocol.BranchPhaseTwoRollbacked
	if commit {
		order = r.Commit
		done = protocol.BranchPhaseTwoCommitted
	}
	for _, b := range e.tc.branchesOf(x) {
		if e.tc.reported(b.ID) == protocol.BranchPhaseOneFailed {
			continue
		}
		if status, _ := order(e.t.Context(), b); status == done {
			continue
		}
		killsPaused.Add(1)
		assert.EventuallyWithT(e.t, func(c *assert.CollectT) {
			status, err := order(e.t.Context(), b)
			assert.NoError(c, err)
			assert.Equal(c, done, status)
		}, testTimeout, time.Millisecond, "%s", x)
		killsPaused.Add(-1)
	}
}

// killUntil kills random sessions or running statements of the database, one at a time, until stop is closed.
func (e *env) killUntil(stop chan struct{}, killsPaused *atomic.Int32) {
	list := "SELECT id FROM information_schema.processlist WHERE db = DATABASE() AND id <> CONNECTION_ID()"
	ways := []string{"KILL %d", "KILL QUERY %d"}
	if e.dialect == schema.PostgreSQL {
		list = "SELECT pid FROM pg_stat_activity WHERE datname = current_database() AND pid <> pg_backend_pid()"
		ways = []string{"SELECT pg_terminate_backend(%d)", "SELECT pg_cancel_backend(%d)"}
	}
	killer := sql.OpenDB(e.inner)
	defer killer.Close()
	killer.SetMaxOpenConns(1)
	for {
		select {
		case <-stop:
			return
		case <-time.After(time.Duration(rand.IntN(4000)) * time.Microsecond):
		}
		var ids []int
		rows, err := killer.Query(list)
		if !assert.NoError(e.t, err) {
			return
		}
		for rows.Next() {
			var id int
			assert.NoError(e.t, rows.Scan(&id))
			ids = append(ids, id)
		}
		assert.NoError(e.t, errors.Join(rows.Err(), rows.Close()))
		if len(ids) > 0 && killsPaused.Load() == 0 {
			_, _ = killer.Exec(fmt.Sprintf(ways[rand.IntN(2)], ids[rand.IntN(len(ids))])) // the session may have ended already
		}
	}
}
