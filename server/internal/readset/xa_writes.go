package readset

import (
	"fmt"
	"maps"
	"slices"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
)

// XAWrites holds the changes that an XA branch has reported with ext.CheckWrites.
type XAWrites struct {
	// Tables is nil if the branch has reported nothing, as in XA mode.
	Tables []string
	// Lost is true if the branch may have sent a report that the Memory lacks.
	Lost bool
	// Saved holds the lock keys of the rows that the transaction has loaded, and that the branch may have overwritten.
	Saved []string
}

// add returns the estimated number of bytes added.
func (x *XAWrites) add(writes ext.CheckWrites) (added int) {
	if len(writes.XATables) == 0 {
		return 0
	}
	for _, table := range writes.XATables {
		x.Tables = append(x.Tables, table)
		added += columnBytes + len(table)
	}
	for _, w := range writes.Rows {
		if w.Overwrites() {
			x.Saved = append(x.Saved, string(w.LockKey))
			added += columnBytes + len(w.LockKey)
		}
	}
	return added
}

// XAWrites returns the report of an undecided transaction's XA branch.
func (m *Memory) XAWrites(transaction, branch int64) XAWrites {
	if t := m.transactions[transaction]; t != nil && t.branches[branch] != nil {
		return t.branches[branch].xa
	}
	return XAWrites{Lost: m.incomplete(transaction)}
}

// checkUnlisted refuses an XA branch that may overwrite unknown rows of the tables, unless the transaction has not read
// these tables, or nobody else has written to them.
func (m *Memory) checkUnlisted(c Caller, tables []string) *ext.StaleWrite {
	for _, table := range tables {
		if !m.mayHaveReadTable(c.Transaction, table) {
			continue
		}
		if m.incomplete(c.Transaction) || m.writers.othersWroteTable(c, table) {
			reason := fmt.Sprintf("table %.200s of %.200s may have changed since this transaction read it, and its XA branch could lose that update",
				table, protocol.HideCredentials(c.Resources[0]))
			return &ext.StaleWrite{Invalid: ext.Invalid{Reason: reason + retryRemedy + dirtyRemedy}}
		}
	}
	return nil
}

func (m *Memory) mayHaveReadTable(transaction int64, unqualified string) bool {
	t := m.transactions[transaction]
	if t == nil {
		return m.incomplete(transaction)
	}
	return slices.ContainsFunc(slices.Collect(maps.Keys(t.tables)), func(name string) bool { return protocol.UnqualifiedTable(name) == unqualified })
}
