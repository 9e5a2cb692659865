package repairsql

import (
	"fmt"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/internal/rowdiff"
	"github.com/qiao-tx/qiao/server/operator"
)

// An undo script reverses global transactions that no coordinator will roll back. Each is reversed in one local
// transaction, which also deletes its undo records.
//
// Every statement must change exactly one row. Otherwise the script inserts a note,
// a row that describes the obstacle, into the temporary table qiao_undo. A local
// transaction that has a note rolls back. A transaction is thus undone either
// completely and once, or not at all, whether or not the SQL client stops at an
// error.
//
// An ordinary column is set back to its old value, provided that it still has the
// value that the transaction wrote. A column that the operator has declared an
// amount, such as a balance, is corrected by the difference instead, which preserves
// later changes. If a numeric column is not classified yet, it is listed in
// Undecided, and no script is produced.

// Lost describes a transaction that the coordinator has lost, with its undo records in one database.
type Lost struct {
	XID string
	// Comment describes the transaction to the operator. It is written into the script.
	Comment string
	// Records are in the order of their branches.
	Records []rowdiff.Record
	// Unreadable is the error from a record that could not be read, or "" if Records is complete.
	Unreadable string
}

const undoHeader = `-- This script undoes transactions from their undo records. It cannot know whether they have committed:
-- check each one as docs/operating.md describes, and remove those that are to stay.
-- A transaction is undone completely, or not at all if one of its rows has changed since. Further runs do no harm.
`

// UndoScript returns the SQL that undoes transactions in one database, in the given order. The columns in keep, named
// as "column" or "table.column", retain their current values, and later changes of them do not stop the script.
func UndoScript(transactions []Lost, options operator.RepairOptions, keep ...string) operator.Repair {
	s := script{options: options}
	var d *dialect
	var undoTable string
	var xids []string
	for i := range transactions {
		t := &transactions[i]
		if len(t.Records) > 0 {
			s.Dialect = t.Records[0].Dialect
			undoTable = t.Records[0].UndoTable
			d = dialects[s.Dialect]
		}
		fmt.Fprintf(&s.body, "\n-- %s: %s\n", escapeASCII(t.XID), escapeASCII(t.Comment))
		if d == nil || !s.addLost(d, t, keep) {
			s.Manual = append(s.Manual, t.XID)
			s.describeLost(t)
			continue
		}
		xids = append(xids, d.textLiteral(t.XID))
	}
	switch {
	case len(s.Undecided) > 0:
		// There is no script until the operator has classified these columns.
	case len(xids) == 0: // Nothing can be undone by SQL, so the script has only comments.
		s.SQL = s.body.String()
	default:
		s.SQL = undoHeader + d.setup + d.undo.setup + s.body.String() + "\n" + d.undo.finish +
			"SELECT DISTINCT xid AS not_undone FROM " + undoTable + " WHERE log_status = 0 AND xid IN (\n  " + strings.Join(xids, ",\n  ") + ");\n"
	}
	return s.Repair
}

// addLost writes the local transaction that undoes t. It returns false, and writes nothing, if t cannot be undone
// safely.
func (s *script) addLost(d *dialect, t *Lost, keep []string) bool {
	if t.Unreadable != "" {
		return false
	}
	q := quoter{dialect: d}
	xid := d.textLiteral(t.XID)
	rows := 0
	// insertNote returns a statement that records an obstacle. It ends in WHERE, so a condition must be appended.
	insertNote := func(obstacle string) string {
		return fmt.Sprintf("INSERT INTO qiao_undo (xid, obstacle) SELECT %s, %s%s WHERE", xid, d.textLiteral(obstacle), d.fromDual)
	}
	var statements []string
	// mustChangeRow adds a statement, and records the obstacle if the statement does not change its row.
	mustChangeRow := func(statement, obstacle string) {
		statements = append(statements, fmt.Sprintf(d.ifChanged, statement, insertNote(obstacle)+" NOT"))
	}

	for _, record := range slices.Backward(t.Records) {
		for _, branch := range record.Branches {
			mustChangeRow(fmt.Sprintf("DELETE FROM %s WHERE xid = %s AND branch_id = %d AND log_status = 0", record.UndoTable, xid, branch),
				"its undo record is gone")
		}
		for _, row := range slices.Backward(record.Rows) {
			q.failed = q.failed || row.Manual
			// Deleting this row would change the rows that refer to it by a foreign
			// key, so any such row is an obstacle.
			for _, child := range row.Children {
				statements = append(statements, insertNote(escapeASCII(child.Table)+" refers to "+rowLabel(&row.ChangedRow))+
					" EXISTS (SELECT 1 FROM "+q.table(&child)+q.where(&child, nil)+d.forUpdate+")")
			}
			isAmount := func(column string) bool { return s.isAmount(row.Table, column, true /* required */) }
			if inverse := q.inverse(&row, isAmount, keep); inverse != "" {
				mustChangeRow(inverse, rowLabel(&row.ChangedRow)+" has changed")
				rows++
			}
		}
	}
	if q.failed {
		return false
	}
	s.Rows += rows
	fmt.Fprintf(&s.body, "-- To keep its changes, run only: DELETE FROM undo_log WHERE xid = %s;\n%s%s;\n%s",
		xid, d.undo.begin, strings.Join(statements, ";\n"), d.undo.end)
	return true
}

// inverse returns the statement that reverses a row's change, provided that the row has not changed again. Columns in
// keep and last-update timestamps are left as they are. If no other column has changed, inverse returns "".
func (q *quoter) inverse(row *rowdiff.RecordedRow, isAmount func(column string) bool, keep []string) string {
	var changes []columnChange
	for _, c := range row.Columns {
		value := columnChange{column: c.Name, from: c.After, to: c.Before}
		keepsValue := rowdiff.IsUpdateTime(c.Name) || slices.Contains(keep, c.Name) || slices.Contains(keep, row.Table+"."+c.Name)
		// A deleted row needs all its columns to be inserted again, and a row
		// without a key needs them to be found.
		if keepsValue && row.Change != rowdiff.Deleted && len(row.Key) > 0 {
			continue
		}
		numericUpdate := row.Change == rowdiff.Updated && isNumber(c.Before) && isNumber(c.After)
		// Debit means that the application has declared the columns as counters,
		// which are always undone by difference.
		if numericUpdate && (row.Debit || isAmount(c.Name)) {
			value.add = difference(c.Before.Text, c.After.Text)
		}
		if value.add != "0" {
			changes = append(changes, value)
		}
	}
	switch {
	case row.Change == rowdiff.Deleted:
		return q.insert(&row.ChangedRow, changes)
	case row.Change == rowdiff.Inserted && len(row.Key) > 0:
		return q.delete(&row.ChangedRow, changes)
	case row.Change == rowdiff.Inserted: // The table has no key, so any of the identical rows can be deleted.
		q.failed = q.failed || len(changes) == 0
		return fmt.Sprintf(q.undo.deleteOne, q.table(&row.ChangedRow), q.where(&row.ChangedRow, changes))
	case len(changes) == 0:
		return ""
	}
	return q.update(&row.ChangedRow, changes)
}

// describeLost lists a transaction's changes in SQL comments, for an operator who has to undo them by hand.
func (s *script) describeLost(t *Lost) {
	s.body.WriteString("-- There is no safe SQL for it. To undo it, take its changes back by hand, the last first, and delete its undo records.\n")
	if t.Unreadable != "" {
		fmt.Fprintf(&s.body, "--   a record cannot be read: %s\n", escapeASCII(t.Unreadable))
	}
	text := func(v rowdiff.ColumnValue) string {
		switch v.Type {
		case "":
			return "-"
		case rowdiff.Null:
			return "NULL"
		}
		return `"` + escapeASCII(v.Text) + `"`
	}
	for _, record := range t.Records {
		for _, row := range record.Rows {
			fmt.Fprintf(&s.body, "--   %s %s\n", row.Change, rowLabel(&row.ChangedRow))
			for _, c := range row.Columns {
				fmt.Fprintf(&s.body, "--     %s: before %s, after %s\n", escapeASCII(c.Name), text(c.Before), text(c.After))
			}
		}
	}
}
