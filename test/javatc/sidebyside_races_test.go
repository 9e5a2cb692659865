//go:build linux

package javatc

import (
	"database/sql"
	"regexp"
	"strings"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/testing/javapeer"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

// hold runs a statement in an open SQL transaction in the store, so that the Java coordinator's statements have to wait
// for its locks.
func (w *world) hold(statement string, args ...any) *sql.Tx {
	w.t.Helper()
	// READ COMMITTED locks only the changed rows. Gap locks would block other statements too.
	tx, err := w.store.BeginTx(w.t.Context(), &sql.TxOptions{Isolation: sql.LevelReadCommitted})
	require.NoError(w.t, err)
	w.t.Cleanup(func() { _ = tx.Rollback() }) // does nothing if the test has already rolled back
	_, err = tx.ExecContext(w.t.Context(), placeholders(w.store, statement), args...)
	require.NoError(w.t, err)
	return tx
}

// awaitLockWaits waits until n SQL transactions wait for a row lock in the store.
func (w *world) awaitLockWaits(n int) {
	w.t.Helper()
	require.Eventually(w.t, func() bool {
		waits, err := testenv.LockWaits(w.t.Context(), w.store)
		return err == nil && waits >= n
	}, sidePatience, 10*time.Millisecond, "nobody waits")
}

// lateBranch provokes a race: Java finds a transaction open, and registers a branch after our coordinator has ended the
// transaction. The late branch must be rolled back like the others. With only Java coordinators, the branch and its
// locks would stay forever.
func (w *world) lateBranch(java, ours *side) {
	w.run("a branch that Java registers after the end", func() {
		before := w.money(6)
		x := ours.begin()
		row := "^^^account^^^6"
		resource := w.resource()
		tx := w.hold(`INSERT INTO lock_table (row_key,xid,branch_id,resource_id,table_name,pk) VALUES (?,'nobody',1,?,'account','6')`, resource+row, resource)
		registered := inBackground(func() javapeer.Answer { return java.add(x, 6, 100) })
		w.awaitLockWaits(1)
		require.Equal(w.t, "Rollbacked", ours.decide(x, "rollback"))
		require.NoError(w.t, tx.Rollback())
		if refused := (<-registered).Error; refused != "" { // the branch's rollback may overtake its local commit
			late := regexp.MustCompile("registered a branch after its transaction's end.* xid=" + regexp.QuoteMeta(x))
			require.Eventually(w.t, func() bool { return late.MatchString(w.ours.Log()) }, sidePatience, 20*time.Millisecond,
				"Java has not registered it: %s", refused)
		}
		w.awaitSettled(x)
		require.Equal(w.t, before, w.money(6))
	})
}

// resource returns the resource id of the application's database: its URL without the parameters.
func (w *world) resource() string {
	url, _, _ := strings.Cut(w.booksURL, "?")
	return url
}

// overtaken provokes a race: Java's commit finds that a transaction has not timed out, and writes its decision seconds
// after our coordinator has timed it out. The race is Java's own, and also happens with a second Java coordinator. The
// client is told that the transaction has committed, which cannot be taken back. But our coordinator keeps the first
// decision, the rollback.
//
// On a busy machine, Java may decide first after all. Java may also send its phase-two requests, and even delete the
// transaction, before our coordinator notices that its decision was overwritten. Half of the transaction then stays
// applied, and the log reports it for an operator.
func (w *world) overtaken(java, ours *side) {
	w.run("a commit of Java's that the time-out overtakes", func() {
		before, other := w.money(7), w.money(8)
		x := ours.begin()
		require.Empty(w.t, java.add(x, 7, 1).Error)
		require.Empty(w.t, ours.add(x, 8, 1).Error)
		tx := w.hold("UPDATE lock_table SET pk=pk WHERE row_key=?", w.resource()+"^^^account^^^7")
		committed := inBackground(func() javapeer.Answer { return java.service.Do(javapeer.Command{"op": "commit", "xid": x}) })
		w.awaitLockWaits(1)
		for _, over := range []string{"UPDATE global_table SET begin_time=1 WHERE xid=?", "UPDATE qiao_global SET due_at=1 WHERE xid=?"} {
			w.exec(w.store, placeholders(w.store, over), x) // makes the transaction time out
		}
		w.awaitLockWaits(2) // our coordinator now waits too, with its decision to roll back
		require.NoError(w.t, tx.Rollback())
		told := (<-committed).Status
		w.awaitSettled(x)
		w.t.Logf("the client was told %s", told)
		change := w.money(7) - before
		require.Contains(w.t, []int64{0, 1}, change)
		if w.money(8)-other != change {
			named := regexp.MustCompile("another coordinator (overwrote a decision|removed a transaction that had timed out).* xid=" + x)
			require.Eventually(w.t, func() bool { return named.MatchString(w.ours.Log()) }, sidePatience, 20*time.Millisecond,
				"half of the transaction is there, and the log does not name it")
		}
	})
}
