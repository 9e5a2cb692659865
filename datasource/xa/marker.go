package xa

import (
	"context"
	"fmt"
	"hash/fnv"
	"time"
)

// A callee on the same database may wait for a row of its caller's shared branch, while the caller waits for the reply.
// The database does not show the name of a branch that is not prepared. So a shared branch that stays open takes a
// named lock, its marker, by which the probe of any process recognizes it.

// markerOf returns the number that marks the open branches of a global transaction.
func markerOf(xid string) uint64 {
	h := fnv.New64a()
	_, _ = h.Write([]byte(xid))
	return h.Sum64() >> 1
}

// markLater makes the branch take its marker after half of probeInterval, unless it is prepared by then.
func (t *localTx) markLater() {
	t.conn.mu.Lock()
	defer t.conn.mu.Unlock()
	if t.marking == nil {
		t.marking = time.AfterFunc(probeInterval/2, t.mark)
	}
}

func (t *localTx) mark() {
	c := t.conn
	c.mu.Lock()
	defer c.mu.Unlock()
	if t.ended || t.marking == nil {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), c.res.cfg.BranchTimeout)
	defer cancel()
	if c.session.exec(ctx, c.res.db.markSQL(markerOf(t.xid), true /* take */)) == nil {
		t.marked = true
	}
}

// unmark releases the marker. It is called before the branch is prepared or rolled back.
func (t *localTx) unmark(ctx context.Context) {
	c := t.conn
	c.mu.Lock()
	defer c.mu.Unlock()
	t.marking.Stop()
	t.marking = nil
	if !t.marked || c.broken {
		return
	}
	if release := c.res.db.markSQL(markerOf(t.xid), false /* take */); release != "" {
		ctx, cancel := cleanupContext(ctx)
		defer cancel()
		_ = c.session.exec(ctx, release) // if the session is broken, its next statement fails
	}
}

// markSQL needs no statement for the release, because the lock ends with the transaction.
func (d *postgresDatabase) markSQL(marker uint64, take bool) string {
	if !take {
		return ""
	}
	return fmt.Sprintf("SELECT pg_try_advisory_xact_lock_shared(%d)", marker)
}

func (d *postgresDatabase) markedBlockersSQL(marker uint64, waiting sessionID) string {
	return fmt.Sprintf("/*NO LOAD BALANCE*/ SELECT COUNT(*) FROM pg_locks WHERE locktype = 'advisory' "+
		"AND classid::bigint = %d AND objid::bigint = %d AND pid <> %d AND pid IN ("+postgresQueue+")",
		marker>>32, uint32(marker), waiting.Session, waiting.Session)
}

// markSQL includes the session's number in the name, because only one session can hold a named lock.
func (d *mysqlDatabase) markSQL(marker uint64, take bool) string {
	if take {
		return fmt.Sprintf("DO GET_LOCK(CONCAT('qiao %d ', CONNECTION_ID()), 0)", marker)
	}
	return fmt.Sprintf("DO RELEASE_LOCK(CONCAT('qiao %d ', CONNECTION_ID()))", marker)
}

// markedBlockersSQL returns a query that needs the privilege PROCESS.
func (d *mysqlDatabase) markedBlockersSQL(marker uint64, waiting sessionID) string {
	waits, suffix := "information_schema.innodb_lock_waits", "trx_id"
	if d.hasDataLockWaits {
		waits, suffix = "performance_schema.data_lock_waits", "engine_transaction_id"
	}
	return fmt.Sprintf("SELECT (SELECT COUNT(*) FROM %[1]s w JOIN information_schema.innodb_trx waiting ON waiting.trx_id = w.requesting_%[2]s "+
		"JOIN information_schema.innodb_trx blocking ON blocking.trx_id = w.blocking_%[2]s WHERE waiting.trx_mysql_thread_id = %[3]d "+
		"AND IS_USED_LOCK(CONCAT('qiao %[4]d ', blocking.trx_mysql_thread_id)) IS NOT NULL)", waits, suffix, waiting.Session, marker) + onPrimary
}
