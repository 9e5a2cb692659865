package journal

import (
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// XAOverwrites holds the columns that the statements of an XA branch may overwrite, judging by their text alone. A
// column counts in each of the branch's tables, because a statement may name a view or a partition.
type XAOverwrites struct {
	all bool
	// columns has names in lower case.
	columns []string
}

// IsEmpty reports whether the statements only read, insert or make relative changes.
func (o XAOverwrites) IsEmpty() bool { return !o.all && len(o.columns) == 0 }

// Include reports whether the statements may overwrite a column.
func (o XAOverwrites) Include(column string) bool {
	return o.all || slices.Contains(o.columns, strings.ToLower(column))
}

// OverwritesOf classifies statements. A statement that AT cannot analyse, such as a CALL, may overwrite anything.
func OverwritesOf(d dialect.Dialect, statements map[string]bool) (o XAOverwrites) {
	for text := range statements {
		st, err := d.Parse(text, 0 /* mode */)
		if err == nil {
			st.Reads, err = sqlparse.ReadsOf(d.ID(), 0 /* mode */, text, st.Kind)
		}
		if err != nil {
			return XAOverwrites{all: true}
		}
		o.add(st)
	}
	return o
}

func (o *XAOverwrites) add(st *sqlparse.Statement) {
	switch {
	case st.Kind == sqlparse.Update && st.Wrapped == nil && st.Joined == nil:
		for _, column := range st.Set {
			isTested := slices.ContainsFunc(st.Equalities, func(e sqlparse.Equality) bool {
				return strings.EqualFold(e.Column, column) && len(e.Values) == 1
			})
			if !isTested && !st.Reads.IsRelative(st.Qualifier(), column) {
				o.columns = append(o.columns, strings.ToLower(column))
			}
		}
	case st.Kind == sqlparse.Insert && st.Wrapped == nil && st.Conflict <= sqlparse.Skip:
	case st.Kind == sqlparse.Insert, st.Kind == sqlparse.Update, st.Kind == sqlparse.Delete, len(st.Calls) > 0:
		o.all = true
	}
}
