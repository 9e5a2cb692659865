//go:build linux

package javatc

import (
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/server/operator"
)

// stop leaves a transaction whose rollback an operator has stopped through our coordinator, because no service can read
// its undo record. Java cannot read the status of a stopped transaction, so it must not find that status in the store.
func (w *world) stop(java, ours *side) (x string) {
	w.run("an operator stops a rollback", func() {
		x = ours.begin()
		require.Empty(w.t, java.add(x, 9, 1).Error)
		w.exec(w.books, "UPDATE undo_log SET context = REPLACE(context, 'jackson', 'kryo') WHERE xid = ?", x)
		require.Equal(w.t, "RollbackRetrying", ours.decide(x, "rollback"))
		d := w.act(x, operator.Stop)
		require.True(w.t, d.Stopped)
		require.Equal(w.t, protocol.StatusStopRollbackOrRollbackRetry.String(), d.Status)
		w.isStopped(x)
	})
	return x
}

func (w *world) isStopped(x string) {
	w.t.Helper()
	require.EqualValues(w.t, protocol.StatusRollbackFailed, w.queryInt(w.store, "SELECT status FROM global_table WHERE xid=?", x))
	require.EqualValues(w.t, 1, w.queryInt(w.store, "SELECT COUNT(*) FROM lock_table WHERE xid=?", x))
}

// resume resumes the stopped rollback, after both coordinators have done other work.
func (w *world) resume(x string) {
	w.run("an operator resumes the rollback", func() {
		w.isStopped(x)
		changed := w.money(9)
		w.exec(w.books, "UPDATE undo_log SET context = REPLACE(context, 'kryo', 'jackson') WHERE xid = ?", x)
		w.act(x, operator.Resume)
		w.awaitSettled(x)
		require.Equal(w.t, changed-1, w.money(9))
	})
}

func (w *world) act(x string, kind operator.Kind) operator.Details {
	w.t.Helper()
	client := &operator.Client{Server: w.ours.Address()}
	d, err := client.Act(w.t.Context(), x, operator.Action{Kind: kind, Reason: "the undo record is being repaired"})
	require.NoError(w.t, err)
	return d
}
