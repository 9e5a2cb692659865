package exec

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/internal/counter"
	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/internal/plan"
	"github.com/qiao-tx/qiao/datasource/internal/rollback"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/datasource/undo"
)

// The coordinator takes no more rows for a branch, and no longer message.
const (
	maxRows    = 1_000_000
	maxRequest = 8 << 20
)

// journal collects what a local transaction has changed: the entries of its undo record, and its lock keys.
type journal struct {
	source  *Source
	xid     string
	entries []undo.Entry
	// locks are exclusive, and shared are those of debits, by lock group.
	locks  image.Locks
	shared map[string]*image.Locks
	// debits means that the current statement is planned as a debit, and shares that it may take shared locks.
	debits, shares bool
	// counterRows says how the transaction has used rows with counters.
	counterRows map[string]counterUse
	// unimaged means that locks has changed rows without an entry.
	unimaged bool
	// targets are those of the current statement.
	targets []plan.Target
	// recent are the entries of the current statement.
	recent []rollback.Change
	// size is a lower bound of the undo record's length.
	size       int
	savepoints []savepoint
	// path is that of the current statement's session. settings are those that a table depends on, by its OID.
	path     string
	settings map[uint32]map[string]string
}

type savepoint struct {
	name          string
	entries, size int
}

// record adds a change of whole rows. Without rows before, it is an INSERT; without rows after, a DELETE. Rows that
// were given the values which they had are recorded too, for their locks: the values may be those of another global
// transaction, whose rollback would take them away.
func (j *journal) record(table *schema.Table, before, after image.Image) error {
	before.Table, after.Table = table.FullName(), table.FullName()
	kind, locked := sqlparse.Update, after
	if len(after.Rows) == 0 {
		kind, locked = sqlparse.Delete, before
	} else if len(before.Rows) == 0 {
		kind = sqlparse.Insert
	}
	if len(locked.Rows) == 0 {
		return nil
	}
	e, err := undo.NewEntry(j.source.Dialect.ID(), table, kind, before, after)
	if err != nil {
		return err
	}
	switch {
	case len(table.PrimaryKey) == 0: // its undo sends whole rows
		err = cmp.Or(j.locks.AddKeyless(table, after, j.xid), j.source.UndoLog.CheckRestorable(table, after))
	case j.debits && kind == sqlparse.Update && counter.Mark(table, &e):
		err = j.lockDebit(table, locked)
	default:
		err = cmp.Or(j.locks.Add(table, locked), j.locks.AddUnique(table, before, after))
	}
	if err != nil {
		return err
	}
	if kind == sqlparse.Update {
		e.Set = j.assigned(table)
	}
	e.Settings = j.settings[table.OID]
	if d, ok := j.source.Dialect.(dialect.SessionSwitcher); ok {
		e.Session = d.Recorded(j.path, table)
	}
	e.GoOnly = j.source.UndoLog.Codec().GoOnly(j.source.ResourceID, table, e)
	j.entries, j.recent = append(j.entries, e), append(j.recent, rollback.Change{Entry: e, Table: table})
	j.size += undo.LeastSize(e.Before) + undo.LeastSize(e.After)
	return cmp.Or(j.checkSize(table, image.Image{}), j.source.UndoLog.CheckRestorable(table, e.Before))
}

// assigned returns undo.Entry.Set for a table that the current statement has updated.
func (j *journal) assigned(table *schema.Table) []string {
	set := []string{}
	for _, t := range j.targets {
		if t.Table.Name != table.Name {
			continue
		}
		if t.Statement.Conflict == sqlparse.Replace {
			return nil
		}
		for _, name := range t.Statement.Set {
			c, _ := table.Column(name)
			set = append(set, cmp.Or(c.Name, name))
		}
	}
	return set
}

// checkSize refuses further rows that COMMIT would refuse. It works with lower bounds, so some near a limit pass.
func (j *journal) checkSize(table *schema.Table, rows image.Image) error {
	count, keys := j.locks.Size()
	count, keys = max(count, len(rows.Rows)), max(keys, image.KeysSize(table, rows))
	var reason string
	switch {
	case count > maxRows:
		reason = fmt.Sprintf("at most %d are possible", maxRows)
	case keys > maxRequest:
		reason = fmt.Sprintf("whose keys need more than the %d MiB of a request to the coordinator", maxRequest>>20)
	case j.size+undo.LeastSize(rows) > undo.MaxSize:
		reason = fmt.Sprintf("which need more than the %d MiB of an undo record", undo.MaxSize>>20)
	default:
		return nil
	}
	return sqlparse.Refuse(fmt.Sprintf("table %s: a local transaction that changes %d rows, %s", table.Name, count, reason),
		"change fewer rows in one local transaction, such as a range of keys in each")
}

// follow drops the entries that a ROLLBACK TO has taken back. Their locks stay, which harms nobody's data.
func (j *journal) follow(s sqlparse.Savepoint, exact bool) {
	if s.Verb == sqlparse.SetSavepoint {
		j.savepoints = append(j.savepoints, savepoint{s.Name, len(j.entries), j.size})
		return
	}
	for i, set := range slices.Backward(j.savepoints) {
		if set.name == s.Name || !exact && strings.EqualFold(set.name, s.Name) {
			if s.Verb == sqlparse.RollbackToSavepoint {
				j.entries, j.size, i = j.entries[:set.entries], set.size, i+1 // the savepoint itself stays
			}
			j.savepoints = j.savepoints[:i]
			return
		}
	}
}
