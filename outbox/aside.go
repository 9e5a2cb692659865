package outbox

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"time"

	"github.com/qiao-tx/qiao/internal/errdoc"
)

// Backlog describes the unsent messages, for metrics and alerts.
type Backlog struct {
	// Waiting counts the messages that are to be sent, Oldest is when the first of them was
	// put: the zero time if there is none.
	Waiting int
	Oldest  time.Time
	// SetAside counts the dead letters, which need an operator.
	SetAside int
	// Overdue counts the delayed messages that are due, but that no relay has queued yet.
	Overdue int
}

// Backlog counts the messages. It reads the whole outbox, which is short unless something
// is wrong.
func (o *Outbox) Backlog(ctx context.Context) (b Backlog, err error) {
	var oldest int64
	err = o.db.QueryRowContext(outside(ctx), "SELECT COUNT(*) - COALESCE(SUM(set_aside), 0), COALESCE(SUM(set_aside), 0), "+
		"COALESCE(MIN(CASE WHEN set_aside = 0 THEN created END), 0) FROM qiao_outbox").Scan(&b.Waiting, &b.SetAside, &oldest)
	if err == nil {
		b.Overdue, err = o.countOverdue(outside(ctx))
	}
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
	// Attempts is how often it failed while others were sent, LastError why.
	Attempts  int
	LastError string
}

// SetAside returns the oldest messages that were set aside, at most limit.
func (o *Outbox) SetAside(ctx context.Context, limit int) (found []Aside, err error) {
	rows, err := o.db.QueryContext(outside(ctx), o.sql("SELECT attempts, last_error, "+columns+" FROM qiao_outbox WHERE set_aside = 1 ORDER BY id LIMIT ?"), limit)
	if err != nil {
		return nil, fmt.Errorf("outbox: messages that were set aside: %w", err)
	}
	defer rows.Close()
	for rows.Next() {
		var a Aside
		if err := a.scan(rows.Scan, &a.Attempts, &a.LastError); err != nil && !errors.Is(err, errUnreadable) {
			return nil, fmt.Errorf("outbox: messages that were set aside: %w", err)
		}
		found = append(found, a)
	}
	return found, rows.Err()
}

// Retry requeues the set-aside messages with these ids, and returns how many there were. Later messages with the same
// key may have been sent in the meantime.
func (o *Outbox) Retry(ctx context.Context, ids ...string) (int64, error) {
	return o.changeAside(ctx, "UPDATE "+o.byID("qiao_outbox")+" SET set_aside = 0, attempts = 0", ids)
}

// Discard deletes messages that were set aside, by their ids, and returns how many there
// were.
func (o *Outbox) Discard(ctx context.Context, ids ...string) (int64, error) {
	return o.changeAside(ctx, o.deleteByID("qiao_outbox"), ids)
}

// changeAside runs a statement on set-aside messages. It finds their rows first: message_id has no index, and a statement
// that searched for it would lock the whole table against the relay and the application.
func (o *Outbox) changeAside(ctx context.Context, statement string, ids []string) (n int64, err error) {
	if len(ids) == 0 {
		return 0, nil
	}
	list, args := in(ids)
	var found []rowID
	query := "SELECT id, message_id FROM qiao_outbox WHERE set_aside = 1 AND message_id IN " + list + " ORDER BY id"
	err = o.each(outside(ctx), query, args, func(rows *sql.Rows) error {
		var r rowID
		err := rows.Scan(&r.id, &r.message)
		found = append(found, r)
		return err
	})
	if err == nil {
		n, err = o.change(outside(ctx), o.db, statement+" WHERE set_aside = 1 AND", found)
	}
	if err != nil {
		return n, fmt.Errorf("outbox: messages that were set aside: %w", err)
	}
	return n, nil
}

// recordFailure stores why a message failed, counts the attempt if it counts, and sets the message aside if it is
// refused or the count has reached the limit.
func (o *Outbox) recordFailure(ctx context.Context, id int64, counts, refused bool, limit int, cause error) (aside bool, err error) {
	var attempts int
	if err := o.db.QueryRowContext(ctx, o.sql("SELECT attempts FROM qiao_outbox WHERE id = ?"), id).Scan(&attempts); err != nil {
		return false, fmt.Errorf("note why a message failed: %w", err)
	}
	state := 0
	if counts {
		attempts++
	}
	if refused || attempts >= limit {
		aside, state = true, 1
	}
	_, err = o.db.ExecContext(ctx, o.sql("UPDATE qiao_outbox SET attempts = ?, set_aside = ?, last_error = ? WHERE id = ?"),
		attempts, state, storable(errdoc.Strip(cause.Error()), 1000), id)
	if err != nil {
		return false, fmt.Errorf("note why a message failed: %w", err)
	}
	return aside, nil
}
