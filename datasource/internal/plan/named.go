package plan

import (
	"reflect"
	"regexp"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// A statement names a row if it gives all columns of a unique index as constants or arguments. Each name is a Conflict,
// since it is searched in the same way, and its Row numbers the named row.

// maxNamedRows bounds the combinations of IN lists that count as names.
const maxNamedRows = 100_000

// Listed returns the rows that an INSERT lists for a target, or has selected.
func (p Plan) Listed(t Target) sqlparse.Listed {
	if st := t.Statement; st.Listed == nil || p.evaluated && len(st.Rows) > 0 {
		return sqlparse.Listed{Rows: st.Rows, Conflict: st.Conflict}
	}
	return *t.Statement.Listed
}

// NamesSeveral reports whether the statement may name more than one row of the target.
func (p Plan) NamesSeveral(t Target) bool {
	return len(p.Listed(t).Rows) > 1 || len(t.Statement.KeyLists) > 0 ||
		slices.ContainsFunc(t.Statement.Equalities, func(e sqlparse.Equality) bool { return len(e.Values) > 1 })
}

// Names returns the names of the rows that the statement inserts into a target, in all unique indexes. For other
// statements they are those in WHERE, in one index.
func (p Plan) Names(t Target) (names []Conflict) {
	if t.Statement.Kind != sqlparse.Insert {
		return p.namesInWhere(t)
	}
	for _, key := range t.Table.Unique {
		for i, row := range p.Listed(t).Rows {
			if c, err := p.conflictIn(t, key, row); err == nil && c.Inexact == nil && len(c.Values) > 0 {
				c.Row, c.Primary = i, isPrimary(t.Table, key)
				names = append(names, c)
			}
		}
	}
	return names
}

func (p Plan) namesInWhere(t Target) []Conflict {
	primary := schema.UniqueKey{}
	for _, name := range t.Table.PrimaryKey {
		primary.Columns = append(primary.Columns, schema.UniqueColumn{Name: name})
	}
	for _, key := range slices.Concat([]schema.UniqueKey{primary}, t.Table.Unique) {
		if names := p.namesIn(t.Table, key, t.Statement.Equalities); len(names) > 0 {
			return names
		}
		for _, list := range t.Statement.KeyLists {
			if names := p.namesInList(t, key, list); len(names) > 0 {
				return names
			}
		}
	}
	return nil
}

// namesInList takes each row of a key list for further equalities.
func (p Plan) namesInList(t Target, key schema.UniqueKey, list sqlparse.KeyList) (names []Conflict) {
	rows := list.Rows
	if rows == nil {
		for _, element := range elementsOf(p.Given(list.Array)) {
			rows = append(rows, []sqlparse.Value{{Kind: sqlparse.ValueLiteral, Literal: element}})
		}
	}
	for _, row := range rows {
		equal := make([]sqlparse.Equality, len(row))
		for i := range row {
			equal[i] = sqlparse.Equality{Column: list.Columns[i], Values: row[i : i+1]}
		}
		for _, name := range p.namesIn(t.Table, key, append(equal, t.Statement.Equalities...)) {
			name.Row = len(names)
			names = append(names, name)
		}
		if len(names) > maxNamedRows {
			return nil
		}
	}
	return names
}

// arrayElement matches one in the text of a PostgreSQL array, and escapedByte a backslash and its successor in that.
var (
	arrayElement = regexp.MustCompile(`"(?s:[^"\\]|\\.)*"|[^{},"\s](?:[^{},"]*[^{},"\s])?`)
	escapedByte  = regexp.MustCompile(`\\(?s:(.))`)
)

// elementsOf returns those of a slice, or of the text of an array.
func elementsOf(array any) (elements []any) {
	array = dialect.Plain(array)
	if raw, ok := array.([]byte); ok {
		array = string(raw)
	}
	if text, ok := array.(string); ok {
		for _, element := range arrayElement.FindAllString(text, -1) {
			if element[0] == '"' {
				elements = append(elements, escapedByte.ReplaceAllString(element[1:len(element)-1], "$1"))
			} else if !strings.EqualFold(element, "NULL") {
				elements = append(elements, element)
			}
		}
	} else if v := reflect.ValueOf(array); v.Kind() == reflect.Slice || v.Kind() == reflect.Array {
		for i := range v.Len() {
			elements = append(elements, v.Index(i).Interface())
		}
	}
	return elements
}

// AssignedNames returns the unique values that an UPDATE gives to a row.
func (p Plan) AssignedNames(t Target) (names []Conflict) {
	st := t.Statement
	var after []sqlparse.Equality // the first of a column counts
	for i, column := range st.Set {
		if st.SetTo[i].Kind != sqlparse.ValueSame {
			after = append(after, sqlparse.Equality{Column: column, Values: st.SetTo[i : i+1]})
		}
	}
	for _, key := range t.Table.Unique {
		if slices.ContainsFunc(key.Columns, func(u schema.UniqueColumn) bool { return containsFold(st.Set, u.Name+u.Folds) }) {
			names = append(names, p.namesIn(t.Table, key, slices.Concat(after, st.Equalities))...)
		}
	}
	return names
}

// namesIn leaves out combinations with NULL, which equals nothing, and with expressions.
func (p Plan) namesIn(table *schema.Table, key schema.UniqueKey, equal []sqlparse.Equality) (names []Conflict) {
	columns := make([]string, len(key.Columns))
	for i, u := range key.Columns {
		columns[i] = u.Name + u.Folds
	}
	if len(columns) == 0 || slices.Contains(columns, "") {
		return nil
	}
	for _, combination := range combinations(equal, columns, maxNamedRows) {
		c := Conflict{Row: len(names), Columns: key.Columns, Primary: isPrimary(table, key)}
		for _, v := range combination {
			if given := p.Given(v); dialect.Plain(given) != nil {
				c.Values = append(c.Values, given)
			}
		}
		if len(c.Values) == len(columns) {
			names = append(names, c)
		}
	}
	return names
}
