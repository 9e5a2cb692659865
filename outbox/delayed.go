package outbox

import (
	"context"
	"database/sql"
	"errors"
	"slices"
	"time"

	"github.com/qiao-tx/qiao/internal/ownsql"
)

// Delayed messages are stored in a separate table, and the relay (the loop that
// sends messages) moves them to the outbox table when they are due. This way, any
// number of future messages adds no work for the relay, and a relay of an older
// version cannot send them early.
//
// A message is moved only if its global transaction has committed. The relay sees
// that in the database: an open transaction has records in undo_log, and a rollback
// deletes the message together with them.
const (
	delayedTable   = "qiao_outbox_delayed"
	delayedColumns = "message_id, xid, topic, ordering_key, headers, body, due"
	// delayedRetry is how long the relay waits before it tries the delayed table again, if the table is missing or a
	// statement has failed.
	delayedRetry = 5 * time.Second
)

// dueMessage identifies a delayed message, without its content.
type dueMessage struct {
	rowID
	// due is the due time in Unix milliseconds.
	due int64
	xid string
}

// delayedScan is the relay's position in its scan of the delayed table. The relay handles one page of due messages in
// each round.
type delayedScan struct {
	hasTable bool
	// nextRead is the earliest time for reading the next page.
	nextRead time.Time
	// after is the last message of the previous page. Continuing after it lets the scan get past messages that cannot
	// be moved because their global transactions are stuck.
	after dueMessage
}

// queueDue moves one page of due messages from the delayed table to the outbox table. It only logs an error, because a
// problem with delayed messages must not hold up ordinary messages.
func (r *Relay) queueDue(ctx context.Context) {
	s := &r.delayed
	now := r.now()
	if now.Before(s.nextRead) {
		return
	}
	page, err := r.moveNextDuePage(ctx, now)
	r.logOutcome(ctx, delayedTable, "the outbox relay cannot queue delayed messages; it tries again", err, "table", delayedTable)
	switch {
	case err != nil || !s.hasTable:
		*s = delayedScan{nextRead: now.Add(delayedRetry)}
	case len(page) == maxPerStatement: // the page was full, so the next round continues after it
		*s = delayedScan{hasTable: true, after: page[len(page)-1]}
	default: // the scan is complete, and starts again after the polling interval
		*s = delayedScan{hasTable: true, nextRead: now.Add(r.cfg.Poll)}
	}
}

// moveNextDuePage reads the next page of due messages, and moves its committed messages to the outbox table. It
// returns the whole page. If the delayed table does not exist, it does nothing and leaves r.delayed.hasTable false.
func (r *Relay) moveNextDuePage(ctx context.Context, now time.Time) (page []dueMessage, err error) {
	s := &r.delayed
	if !s.hasTable {
		s.hasTable, err = r.outbox.hasTable(ctx, delayedTable)
		if !s.hasTable { // the table is missing, or the check has failed
			return nil, err
		}
	}
	page, err = r.outbox.duePage(ctx, s.after, now)
	if err != nil {
		return page, err
	}
	// Pass a copy, because moveCommitted filters the slice in place.
	return page, r.outbox.moveCommitted(ctx, slices.Clone(page))
}

// duePage returns the next page of messages that are due at now, ordered by due time and ID. The page starts behind the
// message after.
func (o *Outbox) duePage(ctx context.Context, after dueMessage, now time.Time) (page []dueMessage, err error) {
	const query = "SELECT id, message_id, due, xid FROM " + delayedTable +
		" WHERE due BETWEEN ? AND ? AND (due > ? OR id > ?) ORDER BY due, id LIMIT ?"
	err = o.pool.ForEachRow(ctx, query, []any{after.due, now.UnixMilli(), after.due, after.id, maxPerStatement}, func(rows *sql.Rows) error {
		var m dueMessage
		err := rows.Scan(&m.id, &m.messageID, &m.due, &m.xid)
		page = append(page, m)
		return err
	})
	return page, err
}

// withoutUndecided removes the messages whose global transactions have not ended. It modifies page in place.
func (o *Outbox) withoutUndecided(ctx context.Context, page []dueMessage) ([]dueMessage, error) {
	xids := map[string]bool{}
	for _, m := range page {
		xids[m.xid] = true
	}
	unfinished, err := o.unfinishedXIDs(ctx, xids)
	return slices.DeleteFunc(page, func(m dueMessage) bool { return unfinished[m.xid] }), err
}

// moveCommitted moves messages to the outbox table, in one local transaction. It skips messages whose global
// transactions have not ended, because a rollback would not find a message that has been moved.
func (o *Outbox) moveCommitted(ctx context.Context, page []dueMessage) error {
	page, err := o.withoutUndecided(ctx, page)
	if err != nil {
		return err
	}
	if len(page) == 0 {
		return nil
	}
	tx, err := o.pool.DB.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	defer func() { _ = tx.Rollback() }() // does nothing after Commit
	if err := o.moveToOutbox(ctx, tx, page); err != nil {
		return err
	}
	return tx.Commit()
}

// moveToOutbox copies the messages to the outbox table and deletes them from the delayed table. It returns an error if they
// have changed concurrently, and the caller must then roll tx back.
func (o *Outbox) moveToOutbox(ctx context.Context, tx *sql.Tx, page []dueMessage) error {
	rows := make([]rowID, len(page))
	ids := make([]int64, len(page))
	xids := make([]string, len(page))
	for i, m := range page {
		rows[i] = m.rowID
		ids[i] = m.id
		xids[i] = m.xid
	}

	idCondition, args := o.whereIDs(ids)
	// The column due becomes the outbox's column created.
	result, err := tx.ExecContext(ctx, o.pool.Rebind("INSERT INTO qiao_outbox ("+messageColumns+") SELECT "+delayedColumns+
		" FROM "+delayedTable+o.pool.IndexHint(ownsql.Primary)+" WHERE "+idCondition+" ORDER BY due, id"), args...)
	if err != nil {
		return err
	}
	copied, err := result.RowsAffected()
	if err != nil {
		return err
	}
	deleted, err := o.execOnRows(ctx, tx, o.pool.DeleteByKey(delayedTable, ownsql.Primary)+" WHERE", rows)
	if err != nil {
		return err
	}

	// Check for undo records again, because a lagging replica may have served the first check. The rows are locked at
	// this point, so no rollback can complete during this check.
	list, args := ownsql.InList(xids)
	var undoRecords int
	err = tx.QueryRowContext(ctx, o.pool.Rebind("SELECT COUNT(*) FROM undo_log WHERE xid IN "+list), args...).Scan(&undoRecords)
	if err != nil {
		return err
	}
	if undoRecords > 0 || deleted != copied {
		return errors.New("they changed while they were being moved")
	}
	return nil
}

// countOverdue counts the messages in the delayed table whose due time has passed.
func (o *Outbox) countOverdue(ctx context.Context) (n int, err error) {
	exists, err := o.hasTable(ctx, delayedTable)
	if err != nil {
		return 0, err
	}
	if !exists {
		return 0, nil
	}
	err = o.pool.ScanRow(ctx, "SELECT COUNT(*) FROM "+delayedTable+" WHERE due <= ?", []any{time.Now().UnixMilli()}, &n)
	return n, err
}
