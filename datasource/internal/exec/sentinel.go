package exec

import (
	"context"
	"fmt"
)

// A member of a MySQL replication group rolls back a local transaction when it applies another member's change to a row
// that the transaction has locked. Normally the next statement reports this. SAVEPOINT does not: it succeeds, and the
// transaction continues and commits without its earlier changes.
//
// To detect this, AT sets a savepoint, the sentinel, at the start of the transaction. A rollback by the server removes
// the sentinel, and AT checks before COMMIT that it still exists.

// needsSentinel reports whether the server may roll this transaction back unnoticed, so that only a part of its
// protected work would commit.
func (t *Tx) needsSentinel() bool {
	return t.conn.caps.SavepointsHideAborts && t.state.Scope().Protected() && !t.state.Bare()
}

// setSentinel sets the sentinel savepoint. It first opens a table, because InnoDB only knows savepoints that are set
// after it has joined the transaction. That query reads no row, so it does not start a snapshot.
func (t *Tx) setSentinel(ctx context.Context) error {
	if _, err := t.conn.session.Query(ctx, "SELECT 1 FROM undo_log WHERE 1 = 0"); err != nil {
		return err
	}
	_, err := t.conn.session.Exec(ctx, "SAVEPOINT qiao_sentinel")
	return err
}

// checkSentinel returns an error if the server has rolled the transaction back unnoticed. It releases the sentinel, so
// the caller must not set any savepoint afterwards.
func (t *Tx) checkSentinel(ctx context.Context) error {
	if _, err := t.conn.session.Exec(ctx, "RELEASE SAVEPOINT qiao_sentinel"); err != nil {
		return fmt.Errorf("check that the replication group has not rolled the local transaction back: %w", err)
	}
	return nil
}
