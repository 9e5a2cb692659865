package doctor

import (
	"cmp"
	"context"
	"database/sql"
	"fmt"
	"time"

	"github.com/qiao-tx/qiao/cmd/qiao/internal/display"
	"github.com/qiao-tx/qiao/internal/backlog"
	"github.com/qiao-tx/qiao/internal/clip"
	"github.com/qiao-tx/qiao/internal/sqlerr"
	"github.com/qiao-tx/qiao/outbox"
)

const (
	// stuckAfter is how long work in a service's database may be overdue before it is reported as stuck. Deployments
	// and takeovers cause shorter delays.
	stuckAfter = 5 * time.Minute
	// backlogTimeout limits the queries of one check, because another session may have locked the tables that it reads.
	backlogTimeout = 20 * time.Second
)

func isStuck(since time.Time) bool { return !since.IsZero() && time.Since(since) >= stuckAfter }

// noteUnreadable records that a check could not read its tables.
func (d *doctor) noteUnreadable(check string, err error) {
	d.note(check, "unknown, because it cannot be read: "+err.Error(), "if the service has one, run this again with the service's user in --dsn")
}

// checkOutbox reports outbox messages that are overdue or set aside. It reports
// nothing if the database has no outbox table.
//
// The outbox is a table in which a service stores ("puts") messages as part of its
// transactions. A background task, the relay, sends each message to the broker after
// its transaction has committed. A message is set aside when the relay gives up on
// it.
func (d *doctor) checkOutbox(ctx context.Context, db *sql.DB) {
	ctx, cancel := context.WithTimeout(ctx, backlogTimeout)
	defer cancel()
	box, err := outbox.Open(ctx, db, d.Driver)
	if sqlerr.NoTable(err) {
		return
	}
	if err != nil {
		d.noteUnreadable("outbox", err)
		return
	}
	counts, err := box.Backlog(ctx)
	if err != nil {
		d.noteUnreadable("outbox", err)
		return
	}

	lost, lostXID, err := d.lostMessages(ctx, db)
	if err != nil {
		d.noteUnreadable("outbox", err)
	}
	dueSince := oldestDue(ctx)
	// An old message is a problem only if it is due, that is, the relay could have
	// sent it. Otherwise it may still be waiting for its global transaction to end.
	switch {
	case lost > 0: // The messages behind them look overdue too, although the relay and the broker may be working.
		d.problem("outbox", fmt.Sprintf("messages of lost transactions, which hold up their keys: %d; the oldest is of %s", lost, lostXID),
			"for each transaction under \"undo records\", delete the records to send its messages, or undo it to drop them; "+
				"\"Lost transactions\" in docs/operating.md tells how to decide")
	case isStuck(dueSince):
		d.problem("outbox", fmt.Sprintf("messages that are not sent: %d; the oldest has been due for %s", counts.Waiting+counts.Overdue, display.Since(dueSince)),
			"start a relay, or repair the broker; the relay's log and the column qiao_outbox.last_error have the error")
	case isStuck(counts.Oldest):
		d.note("outbox", fmt.Sprintf("messages that are not sent: %d; the oldest was put %s ago, and may wait for its global transaction", counts.Waiting, display.Since(counts.Oldest)),
			"`qiao tx list --older-than 5m` lists the transactions that take so long")
	case counts.SetAside == 0:
		d.pass("outbox", "no message is overdue or set aside")
	}
	if counts.SetAside > 0 {
		d.problem("outbox", fmt.Sprintf("messages that are set aside, and not retried: %d%s", counts.SetAside, describeSetAside(ctx, box)),
			"remove the cause, then call Outbox.Retry or Outbox.Discard; docs/messages.md has the same in SQL")
	}
}

// lostMessages counts the messages of the transactions that checkLost has reported, and returns the XID of the oldest
// message. The relay waits for their undo records to go, and no coordinator will delete these.
func (d *doctor) lostMessages(ctx context.Context, db *sql.DB) (total int, oldestXID string, err error) {
	lost := map[string]bool{}
	for _, f := range d.findings {
		for _, r := range f.Records {
			lost[r.XID] = true
		}
	}
	if len(lost) == 0 {
		return 0, "", nil
	}
	rows, err := db.QueryContext(ctx, "SELECT xid, COUNT(*) FROM qiao_outbox GROUP BY xid ORDER BY MIN(id)")
	if err != nil {
		return 0, "", err
	}
	defer func() { _ = rows.Close() }()
	for rows.Next() {
		var x string
		var n int
		if err := rows.Scan(&x, &n); err != nil {
			return 0, "", err
		}
		if lost[x] {
			total += n
			oldestXID = cmp.Or(oldestXID, x)
		}
	}
	return total, oldestXID, rows.Err()
}

// oldestDue returns the time since which the oldest unsent message has been due. It
// needs no outbox argument, because outbox.Open has registered the outbox with this
// process's metrics. It reads the metric because the monitoring alert is based on
// the same metric. Unlike Outbox.Backlog, the metric excludes messages whose global
// transaction has not ended.
func oldestDue(ctx context.Context) (since time.Time) {
	for _, s := range backlog.Collect(ctx) {
		if s.Kind == backlog.Outbox {
			since = backlog.Earlier(since, s.Oldest)
		}
	}
	return since
}

// describeSetAside returns the end of a finding, with details of the oldest message that is set aside. It returns "" if
// that message cannot be read.
func describeSetAside(ctx context.Context, box *outbox.Outbox) string {
	first, err := box.SetAside(ctx, 1)
	if err != nil || len(first) == 0 {
		return ""
	}
	m := &first[0]
	return fmt.Sprintf("; the oldest is %s of the topic %s, put %s ago: %s", m.ID, m.Topic, display.Since(m.Created), clip.EllipsisRunes(m.LastError, 400))
}
