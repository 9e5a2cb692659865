package outbox

import (
	"context"
	"database/sql"
	"fmt"
	"math"
	"time"

	"github.com/qiao-tx/qiao/internal/backlog"
)

// censusWindow is how many rows one query of a census reads. A test lowers it.
var censusWindow = 5000

// census counts messages at a bounded cost. For a long table its numbers are lower bounds.
type census struct {
	// due are the messages that only wait for a relay, the broker, or an earlier message with their key.
	due, aside tally
	// firstDue is the lowest id of a due message in the outbox, or math.MaxInt64.
	firstDue int64
}

type tally struct {
	size   int
	oldest time.Time
}

func (t *tally) add(millis int64) {
	t.size++
	t.oldest = backlog.Earlier(t.oldest, time.UnixMilli(millis))
}

// takeCensus reads the oldest rows, a second window if there are more, and the delayed messages that are due.
//
// The oldest rows may all be set aside or undecided. So the second window has the newest rows, or begins at the message
// that the previous census found: one that stays is then seen to age, however many follow it.
func (o *Outbox) takeCensus(ctx context.Context, previous *census) (*census, error) {
	c := &census{firstDue: math.MaxInt64}
	last, full, err := o.countWindow(ctx, c, 0)
	if err != nil {
		return nil, err
	}
	if full {
		newest, err := o.newest(ctx)
		if err != nil {
			return nil, err
		}
		from := min(c.firstDue, max(newest, last)-int64(censusWindow)+1)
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

// countWindow adds the rows that begin at an id to c. It returns the last id, and whether more rows may follow.
func (o *Outbox) countWindow(ctx context.Context, c *census, from int64) (last int64, full bool, err error) {
	type row struct {
		id, created, aside int64
		xid                string
	}
	var window []row
	writers := map[string]bool{}
	const query = "SELECT id, created, set_aside, xid FROM qiao_outbox WHERE id >= ? ORDER BY id LIMIT ?"
	err = o.each(ctx, query, []any{from, censusWindow}, func(rows *sql.Rows) error {
		var r row
		err := rows.Scan(&r.id, &r.created, &r.aside, &r.xid)
		window = append(window, r)
		if r.aside == 0 && r.xid != "" {
			writers[r.xid] = true
		}
		return err
	})
	if err != nil {
		return 0, false, fmt.Errorf("count messages: %w", err)
	}
	open, err := o.open(ctx, writers)
	if err != nil {
		return 0, false, err
	}
	for _, r := range window {
		last = r.id
		if r.aside != 0 {
			c.aside.add(r.created)
		} else if !open[r.xid] {
			c.due.add(r.created)
			c.firstDue = min(c.firstDue, r.id)
		}
	}
	return last, len(window) == censusWindow, nil
}

// countDelayed adds the delayed messages that a relay should have queued.
func (o *Outbox) countDelayed(ctx context.Context, c *census) error {
	if has, err := o.hasTable(ctx, delayedTable); err != nil || !has {
		return err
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
