package operator

import (
	"context"

	"github.com/qiao-tx/qiao/internal/rowdiff"
)

type (
	// Differences lists the Rows that another writer has changed, as found by one attempt to roll back an AT branch.
	Differences = rowdiff.Differences
	// ChangedRow holds the Table and Key of a row that another writer has changed, and the Columns that differ.
	ChangedRow = rowdiff.ChangedRow
	// KeyColumn holds the Name and Value of a primary key column.
	KeyColumn = rowdiff.KeyColumn
	// ChangedColumn holds a column's values Before the branch, After the branch, and as Found by the rollback.
	ChangedColumn = rowdiff.ChangedColumn
	// ColumnValue holds a value's Type and Text. Cut is set if the text is truncated.
	ColumnValue = rowdiff.ColumnValue
)

// BranchDifferences lists the rows that stopped the rollback of a branch because another writer had changed them.
type BranchDifferences struct {
	Branch   int64  `json:"branch,string"`
	Resource string `json:"resource"`
	Differences
}

// RepairOptions specifies how a repair script preserves another writer's changes of
// numeric columns. A column is named as "column" or "table.column".
//
// For example, a branch changed a column from 100 to 90, and another writer then
// changed it to 85. As an amount, the column ends at 95. As a value, it ends at 85.
type RepairOptions struct {
	// After the rollback, the columns in Amounts get the other writer's difference added, and the columns in Values are
	// set to the value that the other writer left.
	Amounts, Values []string
	// Audit takes the rows from the audit log, and produces a script that only reapplies the other writer's changes.
	// With Audit, the filter may have an XID and a Resource.
	Audit bool
}

// Repair holds an SQL script for one database that unblocks rollbacks which found rows changed by another writer. One
// part runs before the rollbacks are retried, and one part after.
type Repair struct {
	Resource string `json:"resource"`
	Dialect  string `json:"dialect"`
	// SQL is the script. It is empty if any columns are Undecided, or if no row can be repaired.
	SQL string `json:"sql"`
	// Rows is the number of rows in which the script temporarily removes the other writer's changes.
	Rows int `json:"rows"`
	// Undecided lists the numeric columns that the request must still classify as amounts or values.
	Undecided []string `json:"undecided,omitempty"`
	// Manual lists the XIDs of the transactions with rows that the script does not repair.
	Manual []string `json:"manual,omitempty"`
	// More is true if not all rows fit into the script. Another script is then needed after the retry.
	More bool `json:"more,omitempty"`
}

// RepairSQL returns the repair script for the stuck transactions that f selects.
func (c *Client) RepairSQL(ctx context.Context, f Filter, options RepairOptions) (r Repair, err error) {
	q := f.query()
	if options.Audit {
		q.set("audit", "true")
	}
	q.setJSONList("amounts", options.Amounts)
	q.setJSONList("values", options.Values)
	return r, c.get(ctx, "repair-sql", q, &r)
}
