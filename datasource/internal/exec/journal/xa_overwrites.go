package journal

import (
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/protocol"
)

// XAOverwrites holds the columns that the statements of an XA branch may overwrite, judging by their text alone.
type XAOverwrites []xaOverwrite

// xaOverwrite names a column. An empty name stands for any table or any column.
type xaOverwrite struct {
	table, column string
	// relative is true if the new value builds on the old one, which overwrites only a JSON document.
	relative bool
}

// OverwritesOf classifies the statements of a branch that has changed the tables. A statement that AT cannot analyse, such
// as a CALL, may overwrite anything.
func OverwritesOf(d dialect.Dialect, statements map[string]bool, tables []string) (o XAOverwrites) {
	for text := range statements {
		st, err := d.Parse(text, 0 /* mode */)
		if err == nil {
			st.Reads, err = sqlparse.ReadsOf(d.ID(), 0 /* mode */, text, st.Kind)
		}
		if err != nil {
			return XAOverwrites{{}}
		}
		table := protocol.UnqualifiedTable(st.Table)
		if !slices.Contains(tables, table) || st.Wrapped != nil || st.Joined != nil { // such as a view or a join
			table = ""
		}
		for _, column := range overwrittenBy(st) {
			relative := column != "" && st.Reads.IsRelative(st.Qualifier(), column)
			o = append(o, xaOverwrite{table, column, relative})
		}
	}
	return o
}

// overwrittenBy returns the columns that a statement may overwrite, or "" for any column.
func overwrittenBy(st *sqlparse.Statement) []string {
	switch {
	case st.Kind == sqlparse.Update && st.Wrapped == nil && st.Joined == nil:
		return slices.DeleteFunc(slices.Clone(st.Set), func(column string) bool { return testsInWhere(st, column) })
	case st.Kind == sqlparse.Insert && st.Wrapped == nil && st.Conflict <= sqlparse.Skip:
		return nil
	case st.Kind == sqlparse.Insert, st.Kind == sqlparse.Update, st.Kind == sqlparse.Delete, len(st.Calls) > 0:
		return []string{""}
	}
	return nil
}

// WithoutRelative drops the relative assignments, except those to a JSON column of table, which may be nil. An
// assignment such as doc = doc || patch looks relative, but it replaces members of the document.
func (o XAOverwrites) WithoutRelative(table *schema.Table) XAOverwrites {
	return slices.DeleteFunc(slices.Clone(o), func(w xaOverwrite) bool {
		if !w.relative || table == nil {
			return w.relative
		}
		c, _ := table.Column(w.column)
		return !strings.HasPrefix(c.DatabaseType, "json")
	})
}

// In returns the overwrites in one table, given by its unqualified name.
func (o XAOverwrites) In(table string) XAOverwrites {
	return slices.DeleteFunc(slices.Clone(o), func(w xaOverwrite) bool { return w.table != "" && w.table != table })
}

// Include reports whether the statements may overwrite a column.
func (o XAOverwrites) Include(column string) bool {
	return slices.ContainsFunc(o, func(w xaOverwrite) bool { return w.column == "" || strings.EqualFold(w.column, column) })
}
