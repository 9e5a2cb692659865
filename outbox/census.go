package outbox

import (
	"context"
	"database/sql"
	"fmt"
	"math"
	"time"

	"github.com/qiao-tx/qiao/internal/backlog"
)

// This file counts the outbox's unsent messages for the metrics. The table may be
// huge after an outage of the broker, so it is read in at most two windows, or
// ranges of rows. A message that is set aside is a dead letter, which the relay (the
// loop that sends messages) has given up on. A message whose global transaction has
// not ended is not counted.

// censusWindow is the number of rows that one query of a census reads. It is a variable so that a test can lower it.
var censusWindow = 5000

// census is a count of the outbox's messages, taken for the metrics. It reads a limited number of rows, so for a large
// table its numbers are lower bounds.
type census struct {
	// due counts the committed messages that should be sent: they wait only for a relay, for the broker, or for an
	// earlier message with the same key. aside counts the dead letters.
	due, aside tally
	// firstDue is the lowest row ID of a due message in the outbox table, or math.MaxInt64 if none was found.
	firstDue int64
}

// tally holds the number of messages in a category, and the time of the oldest.
type tally struct {
	size   int
	oldest time.Time
}

// add counts a message whose time is the given Unix time in milliseconds.
func (t *tally) add(millis int64) {
	t.size++
	t.oldest = backlog.Earlier(t.oldest, time.UnixMilli(millis))
}

// takeCensus counts the messages in at most two windows of rows, and adds the delayed messages that are due. previous
// is the last census, or nil.
//
// The first window holds the oldest rows. If it contains a due message, the second window simply continues after it.
// But the oldest rows may all be set aside or belong to unfinished transactions. The second window then starts at the
// first due message of the previous census, or else covers the newest rows. Returning to the same message lets the
// metrics show its growing age, however many newer messages follow it.
func (o *Outbox) takeCensus(ctx context.Context, previous *census) (*census, error) {
	c := &census{firstDue: math.MaxInt64}
	last, full, err := o.countWindow(ctx, c, 0)
	if err != nil {
		return nil, err
	}
	if full {
		maxID, err := o.maxRowID(ctx)
		if err != nil {
			return nil, err
		}
		// Start at the earliest of three places: the first due message of this
		// census, that of the previous census, and the window of the newest rows.
		// Rows of the first window are never read twice.
		newestWindowStart := max(maxID, last) - int64(censusWindow) + 1
		from := min(c.firstDue, newestWindowStart)
		if previous != nil {
			from = min(from, previous.firstDue)
		}
		if _, _, err := o.countWindow(ctx, c, max(from, last+1)); err != nil {
			return nil, err
		}
	}
	if err := o.countDelayed(ctx, c); err != nil {
		return nil, fmt.Errorf("count delayed messages: %w", err)
	}
	return c, nil
}

// countWindow adds up to censusWindow rows to c, starting at the row ID from. It returns the last ID that it read, and
// whether the window was full, so that more rows may follow.
func (o *Outbox) countWindow(ctx context.Context, c *census, from int64) (last int64, full bool, err error) {
	type row struct {
		id, created, aside int64
		xid                string
	}
	var window []row
	xids := map[string]bool{}
	const query = "SELECT id, created, set_aside, xid FROM qiao_outbox WHERE id >= ? ORDER BY id LIMIT ?"
	err = o.pool.ForEachRow(ctx, query, []any{from, censusWindow}, func(rows *sql.Rows) error {
		var r row
		err := rows.Scan(&r.id, &r.created, &r.aside, &r.xid)
		window = append(window, r)
		if r.aside == 0 && r.xid != "" {
			xids[r.xid] = true
		}
		return err
	})
	if err != nil {
		return 0, false, fmt.Errorf("count messages: %w", err)
	}

	unfinished, err := o.unfinishedXIDs(ctx, xids)
	if err != nil {
		return 0, false, err
	}
	for _, r := range window {
		last = r.id
		if r.aside != 0 {
			c.aside.add(r.created)
		} else if !unfinished[r.xid] {
			c.due.add(r.created)
			c.firstDue = min(c.firstDue, r.id)
		}
	}
	return last, len(window) == censusWindow, nil
}

// countDelayed adds to c the delayed messages that are due and committed, which a relay should already have queued. It
// reads at most one page.
func (o *Outbox) countDelayed(ctx context.Context, c *census) error {
	exists, err := o.hasTable(ctx, delayedTable)
	if err != nil {
		return err
	}
	if !exists {
		return nil
	}
	page, err := o.duePage(ctx, dueMessage{}, time.Now())
	if err != nil {
		return err
	}
	page, err = o.withoutUndecided(ctx, page)
	for _, m := range page {
		c.due.add(m.due)
	}
	return err
}
