package journal

import (
	"fmt"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/internal/plan"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// SearchFingerprint identifies a list of rows by the equalities in a statement's WHERE, such as parent = 1. A query that
// loads the list and a DELETE that clears it get the same fingerprint. It is 0 if there is no equality.
func SearchFingerprint(t plan.Target, args []any) uint64 {
	var fields []image.Field
	for _, e := range t.Statement.Equalities {
		if len(e.Values) != 1 {
			continue
		}
		value := e.Values[0].Literal
		if e.Values[0].Kind == sqlparse.ValueParam {
			value = dialect.Plain(args[e.Values[0].Param])
		}
		// The prefix keeps the result apart from the fingerprints of keys.
		fields = append(fields, image.Field{Name: e.Column, Value: fmt.Sprint("\x00search ", value)})
	}
	if len(fields) == 0 {
		return 0
	}
	return image.KeyFingerprint(t.Table, fields)
}

// removesFromList reports whether the write takes its rows out of the list that its WHERE selects: by a delete, by a soft
// delete, or by setting the reference to their parent to NULL.
func (w write) removesFromList() bool {
	if len(w.targets) != 1 || w.targets[0].Table != w.table || len(w.before.Rows) == 0 {
		return false
	}
	if len(w.after.Rows) == 0 {
		return true
	}
	st := w.targets[0].Statement
	marksAsDeleted := func(column string) bool { return strings.Contains(strings.ToLower(column), "deleted") }
	becomesNull := func(e sqlparse.Equality) bool {
		f, found := w.after.Rows[0].Field(e.Column)
		return found && f.Value == nil
	}
	return slices.ContainsFunc(st.Set, marksAsDeleted) || slices.ContainsFunc(st.Equalities, becomesNull)
}
