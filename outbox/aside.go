package outbox

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/qiao-tx/qiao/internal/errdoc"
	"github.com/qiao-tx/qiao/internal/ownsql"
)

// The relay is the background loop that sends the outbox's messages. If a message
// keeps failing, the relay sets it aside: the row stays in the table with set_aside
// = 1, as a dead letter, and later messages with its key wait. This file lets an
// operator list, retry and discard such messages.

// Backlog describes the unsent messages, for metrics and alerts.
type Backlog struct {
	// Waiting is the number of messages that are waiting to be sent.
	Waiting int
	// Oldest is the time at which the oldest waiting message was put, or the zero time if no message is waiting.
	Oldest time.Time
	// SetAside is the number of dead letters: messages that the relay has given up on, and that need an operator.
	SetAside int
	// Overdue is the number of delayed messages that are due, but that no relay has queued for sending yet.
	Overdue int
}

// Backlog counts the unsent messages. It scans the whole outbox table, which is small unless something is wrong.
func (o *Outbox) Backlog(ctx context.Context) (b Backlog, err error) {
	var oldest int64
	err = o.pool.ScanRow(withoutGlobalTx(ctx), "SELECT COUNT(*) - COALESCE(SUM(set_aside), 0), COALESCE(SUM(set_aside), 0), "+
		"COALESCE(MIN(CASE WHEN set_aside = 0 THEN created END), 0) FROM qiao_outbox", nil, &b.Waiting, &b.SetAside, &oldest)
	if err != nil {
		return b, fmt.Errorf("outbox: count messages: %w", err)
	}
	b.Overdue, err = o.countOverdue(withoutGlobalTx(ctx))
	if err != nil {
		return b, fmt.Errorf("outbox: count messages: %w", err)
	}
	if oldest > 0 {
		b.Oldest = time.UnixMilli(oldest)
	}
	return b, nil
}

// Aside is a dead letter: a message that could not be sent and is not retried automatically.
type Aside struct {
	Message
	// Attempts is how often the message has failed while the broker was accepting other messages.
	Attempts int
	// LastError is the text of the last recorded error.
	LastError string
}

// SetAside returns up to limit dead letters, oldest first.
func (o *Outbox) SetAside(ctx context.Context, limit int) (found []Aside, err error) {
	const query = "SELECT attempts, last_error, " + messageColumns + " FROM qiao_outbox WHERE set_aside = 1 ORDER BY id LIMIT ?"
	err = o.pool.ForEachRow(withoutGlobalTx(ctx), query, []any{limit}, func(rows *sql.Rows) error {
		var a Aside
		// A message with unreadable headers is listed too, because that may be why it was set aside.
		if err := a.scan(rows.Scan, &a.Attempts, &a.LastError); err != nil && !errors.Is(err, errUnreadable) {
			return err
		}
		found = append(found, a)
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("outbox: messages that were set aside: %w", err)
	}
	return found, nil
}

// Retry puts the dead letters with these message IDs back into the queue, and returns how many it found. Each is sent
// before the later messages with its key.
func (o *Outbox) Retry(ctx context.Context, ids ...string) (int64, error) {
	return o.changeAside(ctx, "UPDATE qiao_outbox"+o.pool.IndexHint(ownsql.Primary)+" SET set_aside = 0, attempts = 0", ids)
}

// Discard deletes the dead letters with these message IDs, and returns how many it found. The later messages with their
// keys are then sent.
func (o *Outbox) Discard(ctx context.Context, ids ...string) (int64, error) {
	return o.changeAside(ctx, o.pool.DeleteByKey("qiao_outbox", ownsql.Primary), ids)
}

// changeAside runs an UPDATE or DELETE on the dead letters with the given message IDs.
//
// It first looks up their primary keys with a plain SELECT. The column message_id has no index, so a write that
// searched by it would lock the whole table, and block both the relay and the application.
func (o *Outbox) changeAside(ctx context.Context, statement string, ids []string) (n int64, err error) {
	if len(ids) == 0 {
		return 0, nil
	}
	list, args := ownsql.InList(ids)
	var found []rowID
	query := "SELECT id, message_id FROM qiao_outbox WHERE set_aside = 1 AND message_id IN " + list + " ORDER BY id"
	err = o.pool.ForEachRow(withoutGlobalTx(ctx), query, args, func(rows *sql.Rows) error {
		var r rowID
		err := rows.Scan(&r.id, &r.messageID)
		if slices.Contains(ids, r.messageID) { // The collation may also match other IDs.
			found = append(found, r)
		}
		return err
	})
	if err != nil {
		return 0, fmt.Errorf("outbox: messages that were set aside: %w", err)
	}
	n, err = o.execOnRows(withoutGlobalTx(ctx), o.pool, statement+" WHERE set_aside = 1 AND", found)
	if err != nil {
		return n, fmt.Errorf("outbox: messages that were set aside: %w", err)
	}
	return n, nil
}

// recordFailure stores the error of a failed message in its row. If countsAsAttempt is true, it also increments the
// message's attempt counter. It sets the message aside, and returns true, if permanent is true or the counter has
// reached maxAttempts.
func (o *Outbox) recordFailure(ctx context.Context, id int64, countsAsAttempt, permanent bool, maxAttempts int, cause error) (aside bool, err error) {
	var attempts int
	if err := o.pool.ScanRow(ctx, "SELECT attempts FROM qiao_outbox WHERE id = ?", []any{id}, &attempts); err != nil {
		return false, fmt.Errorf("note why a message failed: %w", err)
	}
	if countsAsAttempt {
		attempts++
	}
	aside = permanent || attempts >= maxAttempts
	setAsideColumn := 0
	if aside {
		setAsideColumn = 1
	}

	const maxErrorLength = 1000 // in characters
	_, err = o.pool.ExecContext(ctx, "UPDATE qiao_outbox SET attempts = ?, set_aside = ?, last_error = ? WHERE id = ?",
		attempts, setAsideColumn, sanitizeText(errdoc.Strip(cause.Error()), maxErrorLength), id)
	if err != nil {
		return false, fmt.Errorf("note why a message failed: %w", err)
	}
	return aside, nil
}
