package outbox

import (
	"context"
	"database/sql"
	"errors"
	"slices"
	"time"
)

// Delayed messages have a table of their own, from which the relay moves them to the outbox when they are due. So their
// number costs the relay nothing, and an older relay cannot send them early.
const (
	delayedTable   = "qiao_outbox_delayed"
	delayedColumns = "message_id, xid, topic, ordering_key, headers, body, due"
	// delayedRetry is how often a relay looks whether the table has been created, or works again.
	delayedRetry = 5 * time.Second
)

// dueMessage is a delayed message without its content.
type dueMessage struct {
	rowID
	due int64
	xid string
}

// delayedScan is the relay's way through the due messages, a page in each round.
type delayedScan struct {
	hasTable bool
	next     time.Time
	// after lets it pass the messages of transactions that hang.
	after dueMessage
}

// queueDue moves one page of due messages. A failure must not hold up the others, so it is only logged.
func (r *Relay) queueDue(ctx context.Context) {
	s, now := &r.delayed, r.now()
	if now.Before(s.next) {
		return
	}
	var page []dueMessage
	var err error
	if !s.hasTable {
		s.hasTable, err = r.out.hasTable(ctx, delayedTable)
	}
	if s.hasTable {
		if page, err = r.out.duePage(ctx, s.after, now); err == nil {
			err = r.out.moveCommitted(ctx, slices.Clone(page))
		}
	}
	r.logOutcome(ctx, delayedTable, "the outbox relay cannot queue delayed messages; it tries again", err, "table", delayedTable)
	switch {
	case err != nil || !s.hasTable:
		*s = delayedScan{next: now.Add(delayedRetry)}
	case len(page) == perStatement:
		*s = delayedScan{hasTable: true, after: page[len(page)-1]}
	default:
		*s = delayedScan{hasTable: true, next: now.Add(r.cfg.Poll)}
	}
}

func (o *Outbox) duePage(ctx context.Context, after dueMessage, now time.Time) (page []dueMessage, err error) {
	const query = "SELECT id, message_id, due, xid FROM " + delayedTable +
		" WHERE due BETWEEN ? AND ? AND (due > ? OR id > ?) ORDER BY due, id LIMIT ?"
	err = o.each(ctx, query, []any{after.due, now.UnixMilli(), after.due, after.id, perStatement}, func(rows *sql.Rows) error {
		var m dueMessage
		err := rows.Scan(&m.id, &m.message, &m.due, &m.xid)
		page = append(page, m)
		return err
	})
	return page, err
}

// withoutUndecided removes the messages whose global transactions have not ended.
func (o *Outbox) withoutUndecided(ctx context.Context, page []dueMessage) ([]dueMessage, error) {
	writers := map[string]bool{}
	for _, m := range page {
		writers[m.xid] = true
	}
	open, err := o.open(ctx, writers)
	return slices.DeleteFunc(page, func(m dueMessage) bool { return open[m.xid] }), err
}

// moveCommitted moves the messages whose global transactions have ended. A rollback would not find one that has moved.
func (o *Outbox) moveCommitted(ctx context.Context, page []dueMessage) error {
	page, err := o.withoutUndecided(ctx, page)
	if err != nil || len(page) == 0 {
		return err
	}
	tx, err := o.db.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	defer func() { _ = tx.Rollback() }() // does nothing after Commit
	if err := o.move(ctx, tx, page); err != nil {
		return err
	}
	return tx.Commit()
}

func (o *Outbox) move(ctx context.Context, tx *sql.Tx, page []dueMessage) error {
	rows, ids, xids := make([]rowID, len(page)), make([]int64, len(page)), make([]string, len(page))
	for i, m := range page {
		rows[i], ids[i], xids[i] = m.rowID, m.id, m.xid
	}
	chosen, args := o.withIDs(ids)
	result, err := tx.ExecContext(ctx, o.sql("INSERT INTO qiao_outbox ("+columns+") SELECT "+delayedColumns+
		" FROM "+o.byID(delayedTable)+" WHERE "+chosen+" ORDER BY due, id"), args...)
	if err != nil {
		return err
	}
	copied, err := result.RowsAffected()
	if err != nil {
		return err
	}
	deleted, err := o.change(ctx, tx, o.deleteByID(delayedTable)+" WHERE", rows)
	if err != nil {
		return err
	}
	// The first check may have been answered by a replica. Now the rows are locked, and no rollback can end meanwhile.
	list, args := in(xids)
	var records int
	err = tx.QueryRowContext(ctx, o.sql("SELECT COUNT(*) FROM undo_log WHERE xid IN "+list), args...).Scan(&records)
	if err == nil && (records > 0 || deleted != copied) {
		return errors.New("they changed while they were being moved")
	}
	return err
}

func (o *Outbox) countOverdue(ctx context.Context) (n int, err error) {
	if has, err := o.hasTable(ctx, delayedTable); err != nil || !has {
		return 0, err
	}
	err = o.db.QueryRowContext(ctx, o.sql("SELECT COUNT(*) FROM "+delayedTable+" WHERE due <= ?"), time.Now().UnixMilli()).Scan(&n)
	return n, err
}
