package dbcheck

import (
	"cmp"
	"context"
	"database/sql"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/internal/sqlerr"
	"github.com/qiao-tx/qiao/protocol"
)

// Unknown is the Record.Status of a transaction that the coordinator does not know at all.
const Unknown = "unknown"

// Record describes an undo record or a try of a lost transaction: a transaction that has
// changed this database, but that the coordinator does not know, or has ended
// without this branch. That can happen after the coordinator's store was restored
// from a backup. No coordinator will ever commit or roll back the branch.
type Record struct {
	XID    string `json:"xid"`
	Branch int64  `json:"branch,string"`
	// Written is the column log_created or gmt_create, in the time zone of the session that wrote it.
	Written string `json:"written"`
	// Status is Unknown, or the final status of a transaction that ended without this branch.
	Status string `json:"status"`
}

// Search configures LostRecords and LostTries.
type Search struct {
	// Prefix limits the search to the XIDs that begin with it.
	Prefix string
	// Status asks the coordinator about a transaction. It returns "" if the transaction is open, and otherwise the value
	// for Record.Status.
	Status func(ctx context.Context, xid string) (string, error)
	// Progress is called before each transaction. It is optional.
	Progress func(done, all int)
}

// LostRecords lists the undo records of transactions that are neither open nor known to have committed, regardless of
// their age. Each element of the result holds the records of one transaction, sorted by branch id. The most recent
// transaction comes first.
//
// LostRecords reads undo_log twice, without the row images, and calls s.Status once for each transaction.
func LostRecords(ctx context.Context, db *sql.DB, d schema.Dialect, s Search) ([][]Record, error) {
	// Skip the markers that rollbacks leave (log_status is not 0), and the continuation rows of a long record that is split
	// over several rows (context begins with "branchId=").
	undoLog := recordSource{table: "undo_log", written: "log_created", where: "log_status = 0 AND context NOT LIKE 'branchId=%'", outlastsCommit: true}
	return findLost(ctx, db, d, undoLog, s)
}

// LostTries is like LostRecords, for the tries in tcc_fence_log whose transactions are not open. It returns nothing if the
// database has no such table.
//
// The row of a saga step or a compensable call also stays at the status 1 (tried). So LostTries examines only the actions
// that have a row with the status 2 (confirmed).
func LostTries(ctx context.Context, db *sql.DB, d schema.Dialect, s Search) ([][]Record, error) {
	fence := recordSource{
		table: "tcc_fence_log", written: "gmt_create",
		where: "status = 1 AND action_name IN (SELECT action_name FROM tcc_fence_log WHERE status = 2)",
	}
	lost, err := findLost(ctx, db, d, fence, s)
	if sqlerr.NoTable(err) {
		return nil, nil
	}
	return lost, err
}

// recordSource describes a table that has a row for each branch that waits for its phase two.
type recordSource struct {
	// written is the column with the time of phase one, and where is the condition that selects the waiting branches.
	table, written, where string
	// outlastsCommit is true if a committed transaction may leave its rows behind, as Java does with undo records.
	outlastsCommit bool
}

// findLost implements LostRecords and LostTries.
func findLost(ctx context.Context, db *sql.DB, d schema.Dialect, source recordSource, s Search) ([][]Record, error) {
	before, err := source.list(ctx, db, d, s.Prefix)
	if err != nil {
		return nil, err
	}
	statuses := make(map[string]string)
	for i, x := range slices.Sorted(maps.Keys(before)) {
		if s.Progress != nil {
			s.Progress(i, len(before))
		}
		status, err := s.Status(ctx, x)
		if err != nil {
			return nil, fmt.Errorf("ask for the transaction %s: %w", x, err)
		}
		harmless := status == "" || (source.outlastsCommit && status == protocol.StatusCommitted.String())
		if !harmless {
			statuses[x] = status
		}
	}
	if len(statuses) == 0 {
		return nil, nil
	}
	// Read the table again, because a transaction may have ended since the first read.
	after, err := source.list(ctx, db, d, s.Prefix)
	if err != nil {
		return nil, err
	}
	var lost [][]Record
	for x, status := range statuses {
		records := after[x]
		for i := range records {
			records[i].Status = status
		}
		if len(records) > 0 {
			lost = append(lost, records)
		}
	}
	// Sort the most recent transaction first. Branch ids grow with time, so compare the last branch of each.
	slices.SortFunc(lost, func(a, b []Record) int {
		lastA, lastB := a[len(a)-1], b[len(b)-1]
		return cmp.Or(cmp.Compare(lastB.Branch, lastA.Branch), cmp.Compare(b[0].XID, a[0].XID))
	})
	return lost, nil
}

// list returns the records whose XIDs begin with prefix, grouped by XID.
func (s recordSource) list(ctx context.Context, db *sql.DB, d schema.Dialect, prefix string) (map[string][]Record, error) {
	written := "CAST(" + s.written + " AS text)"
	if d == schema.MySQL {
		written = "CAST(" + s.written + " AS CHAR)"
	}
	rows, err := db.QueryContext(ctx, "SELECT xid, branch_id, "+written+" FROM "+s.table+" WHERE "+s.where+" ORDER BY xid, branch_id")
	if err != nil {
		return nil, fmt.Errorf("read %s: %w", s.table, err)
	}
	defer rows.Close()
	records := make(map[string][]Record)
	for rows.Next() {
		var r Record
		if err := rows.Scan(&r.XID, &r.Branch, &r.Written); err != nil {
			return nil, fmt.Errorf("read %s: %w", s.table, err)
		}
		r.Written = r.Written[:min(len(r.Written), len(time.DateTime))] // drop fractions of a second
		if strings.HasPrefix(r.XID, prefix) {
			records[r.XID] = append(records[r.XID], r)
		}
	}
	if err := rows.Err(); err != nil {
		return nil, fmt.Errorf("read %s: %w", s.table, err)
	}
	return records, nil
}
