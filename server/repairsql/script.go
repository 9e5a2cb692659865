// Package repairsql generates SQL scripts with which an operator repairs AT transactions. [Script] unblocks a dirty
// rollback, which is a rollback that has stopped because another writer changed its rows. [UndoScript] undoes
// transactions that the coordinator has lost.
//
// The operator runs a repair script, retries the rollback, and runs the script again. For example, a branch changed a
// balance from 100 to 90, and another writer then added 5:
//   - On the first run, the branch's undo record still exists. The script sets the other writer's change aside: it
//     resets the balance from 95 to 90, and inserts a note into the table qiao_repair.
//   - The rollback then succeeds, and restores 100.
//   - On the second run, the undo records are gone. The script reapplies the change, which gives 105, and deletes the
//     note.
//
// Only the database knows whether a conditional statement has found its row, so the note is written there, in the same
// local transaction. That makes a script safe to run at any time, and any number of times.
package repairsql

import (
	"fmt"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/internal/rowdiff"
	"github.com/qiao-tx/qiao/server/operator"
)

// Report holds the changed rows that one attempt to roll back a branch has found.
type Report struct {
	XID string
	operator.BranchDifferences
	// Past is true if a later attempt has been made. An earlier script may have set this report's changes aside, so the
	// new script only reapplies them.
	Past bool
}

// maxScriptSize limits the size of a script, so that the API response stays below the client's limit.
const maxScriptSize = operator.MaxAnswer / 8

const (
	repairHeader = `-- Run this script in %q, retry the rollbacks, and run it again.
-- The first run sets the other writers' changes aside, and the second applies them again.
-- Further runs do no harm. A value that has changed again is not overwritten.
%sCREATE TABLE IF NOT EXISTS qiao_repair (id VARCHAR(64) PRIMARY KEY, xid VARCHAR(300) NOT NULL, changed_row TEXT NOT NULL);
`
	repairFooter = `
-- Changes that are still set aside. After the second run there should be none; qiao tx audit XID has their values.
SELECT xid, changed_row AS still_set_aside FROM qiao_repair ORDER BY xid;
`
)

// Script returns the repair script for reports from one database. The reports of each transaction must be ordered
// newest first.
func Script(reports []Report, options operator.RepairOptions) operator.Repair {
	s := script{options: options}
	var d *dialect
	for i := range reports {
		r := &reports[i]
		if s.body.Len() > maxScriptSize {
			s.More = true
			break
		}
		if d == nil {
			s.Resource = r.Resource
			s.Dialect = r.Dialect
			d = dialects[r.Dialect]
		}
		if len(r.Rows) == 0 {
			s.Manual = append(s.Manual, r.XID)
		}
		if r.More && !r.Past {
			s.More = true
		}
		for n := range r.Rows {
			written := d != nil && r.Dialect == s.Dialect && s.addRow(d, r, n)
			if r.Past {
				continue // The summary covers only the rows of the latest attempt.
			}
			if written {
				s.Rows++
			} else {
				s.Manual = append(s.Manual, r.XID)
			}
		}
	}
	s.Manual = slices.Compact(s.Manual)
	if s.body.Len() > 0 && len(s.Undecided) == 0 {
		s.SQL = fmt.Sprintf(repairHeader, s.Resource, d.setup) + s.body.String() + repairFooter
	}
	return s.Repair
}

// script accumulates the SQL and the summary of a repair or undo script.
type script struct {
	operator.Repair
	options operator.RepairOptions
	body    strings.Builder
}

// addRow writes the statements that repair the nth row of a report. It returns false if the row must be repaired by
// hand.
func (s *script) addRow(d *dialect, r *Report, n int) bool {
	row := &r.Rows[n]
	q := quoter{dialect: d}
	if row.Manual || len(row.Key) == 0 {
		return false
	}
	setAside := q.setAside(row)
	reapply := q.reapply(row, func(column string, required bool) bool { return s.isAmount(row.Table, column, required) })
	if q.failed {
		return false
	}

	noteID := fmt.Sprintf("%.40s-%d", r.ID, n) // At most 40 characters of the report's ID, to fit the column.
	quotedID := d.textLiteral(noteID)
	xid := d.textLiteral(r.XID)
	selectUndo := "SELECT 1 FROM undo_log WHERE xid = " + xid + " AND log_status = 0" // 0 is a normal undo record.
	selectNote := "SELECT 1 FROM qiao_repair WHERE id = " + quotedID
	var statements []string

	// This statement takes effect before the rollback, while the branch's undo record exists.
	if !r.Past {
		setAside += fmt.Sprintf("\n  AND EXISTS (%s AND branch_id = %d) AND NOT EXISTS (%s)", selectUndo, r.Branch, selectNote)
		// An update cannot be reapplied to a row that the rollback deletes. Its note stays in the table, so that the
		// operator sees it.
		updateIsLost := row.Created && row.Change == rowdiff.Updated
		if len(reapply) > 0 || updateIsLost {
			// ifChanged joins two statements, so that the second takes effect only
			// if the first changed a row. It appends that condition, which is why
			// the second statement ends in WHERE or AND.
			setAside = fmt.Sprintf(d.ifChanged, setAside,
				fmt.Sprintf("INSERT INTO qiao_repair SELECT %s, %s, %s%s WHERE", quotedID, xid, d.textLiteral(rowLabel(row)), d.fromDual))
		}
		statements = append(statements, setAside)
	}

	// These statements take effect after the rollback, when the undo records are
	// gone and the note exists. They are alternatives: the first one that finds its
	// row clears the note, which disables the others.
	for _, attempt := range reapply {
		clearNote := "DELETE FROM qiao_repair"
		if len(attempt.omitted) > 0 {
			// Keep the note for the operator, but change its ID so that no later run adds the amounts again.
			clearNote = fmt.Sprintf("UPDATE qiao_repair SET id = %s, changed_row = %s", d.textLiteral(noteID+"-values"),
				d.textLiteral(rowLabel(row)+": amounts are applied, but not "+escapeASCII(strings.Join(attempt.omitted, ", "))))
		}
		guarded := attempt.sql + fmt.Sprintf("\n  AND NOT EXISTS (%s) AND EXISTS (%s%s)", selectUndo, selectNote, d.forUpdate)
		statements = append(statements, fmt.Sprintf(d.ifChanged, guarded, clearNote+" WHERE id = "+quotedID+" AND"))
	}

	if len(statements) > 0 {
		fmt.Fprintf(&s.body, "\n%s;\n%s;\nCOMMIT;\n", d.begin, strings.Join(statements, ";\n"))
	}
	return true
}

// isAmount reports whether the operator has declared a column an amount, whose changes are reapplied as differences.
// The schema cannot distinguish a balance from a status code, so only the operator can know. If the column is not
// declared and required is true, it is added to Undecided.
func (s *script) isAmount(table, column string, required bool) bool {
	qualified := table + "." + column
	// The qualified name takes precedence. A name that is in both lists decides nothing.
	for _, name := range []string{qualified, column} {
		inAmounts := slices.Contains(s.options.Amounts, name)
		inValues := slices.Contains(s.options.Values, name)
		if inAmounts != inValues {
			return inAmounts
		}
	}
	if required && !slices.Contains(s.Undecided, qualified) {
		s.Undecided = append(s.Undecided, qualified)
	}
	return false
}

// rowLabel returns a row's table and primary key as text, for the notes that the operator reads.
func rowLabel(row *rowdiff.ChangedRow) string {
	text := row.Table
	for _, k := range row.Key {
		text += " " + k.Name + "=" + k.Value.Text
	}
	return escapeASCII(text)
}

// escapeASCII converts a text to printable ASCII, so that qiao_repair can hold it in any character set. It keeps only
// the first 200 characters.
func escapeASCII(text string) string {
	quoted := fmt.Sprintf("%+.200q", text) // %+q escapes everything but printable ASCII, and adds quotes.
	return quoted[1 : len(quoted)-1]
}
