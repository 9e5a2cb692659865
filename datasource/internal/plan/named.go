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

// A statement "names" a row if it gives all columns of a unique index as constants
// or arguments, as in WHERE email = ?. The statement's result then depends on that
// row even if the row is missing or stays unchanged. So the executor checks whether
// another global transaction holds the row's lock, and may still roll it back.
//
// A name is represented as a Conflict, the type that describes a search in one
// unique index, because the row is searched for in the same way. Its Row field
// numbers the named rows. A target is one table of the statement.

// maxNamedRows is the maximum number of rows that the IN lists of a statement can name. A statement with more
// combinations is treated as naming none.
const maxNamedRows = 100_000

// Listed returns the rows that an INSERT writes to a target: the rows of its VALUES list, or the result of its query if
// the plan has been refined with that.
func (p Plan) Listed(t Target) sqlparse.Listed {
	st := t.Statement
	if st.Listed == nil || (p.evaluated && len(st.Rows) > 0) {
		return sqlparse.Listed{Rows: st.Rows, Conflict: st.Conflict}
	}
	return *st.Listed
}

// NamesSeveral reports whether the statement may name more than one row of the target.
func (p Plan) NamesSeveral(t Target) bool {
	return len(p.Listed(t).Rows) > 1 || len(t.Statement.KeyLists) > 0 ||
		slices.ContainsFunc(t.Statement.Equalities, func(e sqlparse.Equality) bool { return len(e.Values) > 1 })
}

// Names returns a search for each row of the target that the statement names. For an INSERT, these are the values of
// its rows in all unique indexes. For other statements, they are the values that WHERE gives for one unique index,
// preferably the primary key.
func (p Plan) Names(t Target) (names []Conflict) {
	if t.Statement.Kind != sqlparse.Insert {
		return p.namesInWhere(t)
	}
	for _, key := range t.Table.Unique {
		for i, row := range p.Listed(t).Rows {
			c, err := p.conflictSearchIn(t, key, row)
			if err != nil || c.Inexact != nil || len(c.Values) == 0 {
				continue // The row gives no complete value for this index.
			}
			c.Row = i
			c.Primary = isPrimary(t.Table, key)
			names = append(names, c)
		}
	}
	return names
}

// namesInWhere returns the rows that WHERE names in the first index for which it names any. It tries the primary key
// first.
func (p Plan) namesInWhere(t Target) []Conflict {
	primary := schema.UniqueKey{}
	for _, name := range t.Table.PrimaryKey {
		primary.Columns = append(primary.Columns, schema.UniqueColumn{Name: name})
	}
	for _, key := range slices.Concat([]schema.UniqueKey{primary}, t.Table.Unique) {
		if names := p.namesInIndex(t.Table, key, t.Statement.Equalities); len(names) > 0 {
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

// namesInList returns the rows that a key list, such as (a, b) IN ((1, 2), (3, 4)), names in one index. It combines
// each row of the list with the statement's other equalities.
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
		for _, name := range p.namesInIndex(t.Table, key, append(equal, t.Statement.Equalities...)) {
			name.Row = len(names)
			names = append(names, name)
		}
		if len(names) > maxNamedRows {
			return nil
		}
	}
	return names
}

// arrayElement matches one element in the text form of a PostgreSQL array. escapedByte matches a backslash escape
// within an element.
var (
	arrayElement = regexp.MustCompile(`"(?s:[^"\\]|\\.)*"|[^{},"\s](?:[^{},"]*[^{},"\s])?`)
	escapedByte  = regexp.MustCompile(`\\(?s:(.))`)
)

// elementsOf returns the elements of an array argument, which is either a Go slice or array, or the text form of a
// PostgreSQL array.
func elementsOf(array any) (elements []any) {
	array = dialect.Plain(array)
	if raw, ok := array.([]byte); ok {
		array = string(raw)
	}
	if text, ok := array.(string); ok {
		return parseArrayText(text)
	}
	if v := reflect.ValueOf(array); v.Kind() == reflect.Slice || v.Kind() == reflect.Array {
		for i := range v.Len() {
			elements = append(elements, v.Index(i).Interface())
		}
	}
	return elements
}

// parseArrayText returns the elements of a PostgreSQL array in text form, such as {1,"a b",NULL}. It omits NULL.
func parseArrayText(text string) (elements []any) {
	for _, element := range arrayElement.FindAllString(text, -1) {
		if element[0] == '"' {
			unquoted := element[1 : len(element)-1]
			elements = append(elements, escapedByte.ReplaceAllString(unquoted, "$1"))
		} else if !strings.EqualFold(element, "NULL") {
			elements = append(elements, element)
		}
	}
	return elements
}

// AssignedNames returns searches for the unique values that an UPDATE assigns. They find the rows with which the UPDATE
// could collide.
func (p Plan) AssignedNames(t Target) (names []Conflict) {
	st := t.Statement
	// Only the first equality of a column is used, so the assignments go before the equalities of WHERE.
	var assignments []sqlparse.Equality
	for i, column := range st.Set {
		if st.SetTo[i].Kind != sqlparse.ValueSame {
			assignments = append(assignments, sqlparse.Equality{Column: column, Values: st.SetTo[i : i+1]})
		}
	}
	for _, key := range t.Table.Unique {
		if slices.ContainsFunc(key.Columns, func(u schema.UniqueColumn) bool { return containsFold(st.Set, u.Name+u.Folds) }) {
			names = append(names, p.namesInIndex(t.Table, key, slices.Concat(assignments, st.Equalities))...)
		}
	}
	return names
}

// namesInIndex returns the rows that the equalities name in one unique index. It omits combinations that contain an
// expression, or NULL, which equals nothing.
func (p Plan) namesInIndex(table *schema.Table, key schema.UniqueKey, equalities []sqlparse.Equality) (names []Conflict) {
	columns := make([]string, len(key.Columns))
	for i, u := range key.Columns {
		columns[i] = u.Name + u.Folds // Only one is set, and neither for an expression other than lower or upper.
	}
	if len(columns) == 0 || slices.Contains(columns, "") {
		return nil
	}
	for _, combination := range combinations(equalities, columns, maxNamedRows) {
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
