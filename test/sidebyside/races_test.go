//go:build linux

package sidebyside

import (
	"database/sql"
	"regexp"
	"strings"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/testing/javapeer"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

// hold begins a SQL transaction in the store that statements of the Java coordinator
// have to wait for.
func (w *world) hold(statement string, args ...any) *sql.Tx {
	w.t.Helper()
	// So it locks what it changes, and no gap beside it where others would wait.
	tx, err := w.store.BeginTx(w.t.Context(), &sql.TxOptions{Isolation: sql.LevelReadCommitted})
	require.NoError(w.t, err)
	w.t.Cleanup(func() { _ = tx.Rollback() }) // after the test's own it does nothing
	_, err = tx.ExecContext(w.t.Context(), placeholders(w.store, statement), args...)
	require.NoError(w.t, err)
	return tx
}

// waiting waits until so many SQL transactions wait for a row lock in the store.
func (w *world) waiting(n int) {
	w.t.Helper()
	require.Eventually(w.t, func() bool {
		waits, err := testenv.LockWaits(w.t.Context(), w.store)
		return err == nil && waits >= n
	}, patience, 10*time.Millisecond, "nobody waits")
}

// lateBranch: Java looks at a transaction, finds it open, and registers a branch
// after this coordinator has ended the transaction. The branch is rolled back like
// the others; Java alone, in such a place, leaves it and its locks for ever.
func (w *world) lateBranch(java, ours *side) {
	w.run("a branch that Java registers after the end", func() {
		before := w.money(6)
		x := ours.begin()
		row := "^^^account^^^6"
		resource := w.resource()
		tx := w.hold(`INSERT INTO lock_table (row_key,xid,branch_id,resource_id,table_name,pk) VALUES (?,'nobody',1,?,'account','6')`, resource+row, resource)
		registered := meanwhile(func() javapeer.Answer { return java.add(x, 6, 100) })
		w.waiting(1)
		require.Equal(w.t, "Rollbacked", ours.decide(x, "rollback"))
		require.NoError(w.t, tx.Rollback())
		if refused := (<-registered).Error; refused != "" { // the branch's rollback may overtake its local commit
			late := regexp.MustCompile("registered a branch after its transaction's end.* xid=" + regexp.QuoteMeta(x))
			require.Eventually(w.t, func() bool { return late.MatchString(w.ours.Log()) }, patience, 20*time.Millisecond,
				"Java has not registered it: %s", refused)
		}
		w.settled(x)
		require.Equal(w.t, before, w.money(6))
	})
}

// resource is the resource id of the books: their URL without its parameters.
func (w *world) resource() string {
	url, _, _ := strings.Cut(w.booksURL, "?")
	return url
}

// overtaken: Java's commit looks at a transaction, finds it in time, and writes its
// decision seconds after this coordinator has timed the transaction out. That is a
// race of Java's own, with the time-outs of a second Java coordinator as with ours:
// the client is told that the transaction is committed. Here the decision stands that
// was first, and nothing can take back what the client was told. On a busy machine Java may be
// first after all; or it gives its own orders before this coordinator reads that its decision was
// overwritten, and may even have removed the transaction by then. Then half of the transaction stays, and the log names it for an operator.
func (w *world) overtaken(java, ours *side) {
	w.run("a commit of Java's that the time-out overtakes", func() {
		before, other := w.money(7), w.money(8)
		x := ours.begin()
		require.Empty(w.t, java.add(x, 7, 1).Error)
		require.Empty(w.t, ours.add(x, 8, 1).Error)
		tx := w.hold("UPDATE lock_table SET pk=pk WHERE row_key=?", w.resource()+"^^^account^^^7")
		committed := meanwhile(func() javapeer.Answer { return java.service.Do(javapeer.Command{"op": "commit", "xid": x}) })
		w.waiting(1)
		for _, over := range []string{"UPDATE global_table SET begin_time=1 WHERE xid=?", "UPDATE qiao_global SET due_at=1 WHERE xid=?"} {
			w.exec(w.store, placeholders(w.store, over), x) // its time
		}
		w.waiting(2) // with the decision to roll back
		require.NoError(w.t, tx.Rollback())
		told := (<-committed).Status
		w.settled(x)
		w.t.Logf("the client was told %s", told)
		change := w.money(7) - before
		require.Contains(w.t, []int64{0, 1}, change)
		if w.money(8)-other != change {
			named := regexp.MustCompile("another coordinator (overwrote a decision|removed a transaction that had timed out).* xid=" + x)
			require.Eventually(w.t, func() bool { return named.MatchString(w.ours.Log()) }, patience, 20*time.Millisecond,
				"half of the transaction is there, and the log does not name it")
		}
	})
}
