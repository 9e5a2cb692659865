package plan

import (
	"slices"
	"strings"
	"unicode"

	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// TakesLiterals reports whether all arguments of the statement can be replaced by
// literals without changing its meaning. text is the statement's SQL. On MySQL,
// literals are the cheapest way to send a statement together with others in one
// text.
//
// A server may convert a literal and a parameter differently. So each argument must be assigned to, or compared with, a
// column of its own type: an integer for an integer column, or plain ASCII for a text column.
func (p Plan) TakesLiterals(text string) bool {
	t := p.Targets[0]
	st := p.Statement
	// replaceable[i] is true once argument i is known to mean the same as a literal.
	replaceable := make([]bool, len(p.Args))
	if comparesIntegers(t) {
		for _, i := range st.Where.Params {
			_, replaceable[i] = p.Args[i].(int64)
		}
	}

	// checkArgument checks a value that is assigned to, or compared with, a column.
	checkArgument := func(column string, v sqlparse.Value) {
		if v.Kind != sqlparse.ValueParam {
			return
		}
		switch arg := p.Args[v.Param].(type) {
		case nil:
			replaceable[v.Param] = true
		case int64:
			replaceable[v.Param] = t.hasType(column, integerTypes)
		case string:
			replaceable[v.Param] = t.hasType(column, textTypes) && isPlainText(arg)
		}
	}
	columns := t.InsertColumns()
	for _, row := range st.Rows {
		for i, v := range row[:min(len(row), len(columns))] {
			checkArgument(columns[i], v)
		}
	}
	for i, column := range st.Set {
		checkArgument(column, st.SetTo[i])
	}
	for _, d := range st.Deltas {
		if t.hasType(d.Column, integerTypes) {
			checkArgument(d.Column, d.Amount)
		}
	}
	for _, e := range st.Equalities {
		for _, v := range e.Values {
			checkArgument(e.Column, v)
		}
	}
	return isPlainText(text) && !slices.Contains(replaceable, false)
}

// comparesIntegers reports whether the WHERE of an UPDATE has at least one bound on an integer column, such as stock >=
// ?, and otherwise only equalities. A WHERE that contains a division does not qualify.
func comparesIntegers(t Target) bool {
	st := t.Statement
	bounds := 0
	for _, c := range st.Conditions {
		names := slices.Concat(c.Lower, c.Upper)
		isSingleBound := len(c.Other) == 0 && len(names) == 1
		if isSingleBound && t.hasType(names[0], integerTypes) {
			bounds++
		}
	}
	othersAreEqualities := bounds+len(st.Equalities) == len(st.Conditions)
	return bounds > 0 && othersAreEqualities && !st.WhereDivides
}

var (
	integerTypes = []string{"tinyint", "smallint", "mediumint", "int", "bigint"}
	textTypes    = []string{"char", "varchar", "tinytext", "text", "mediumtext", "longtext"}
)

// hasType reports whether a column has one of the types. It ignores lengths and attributes, so "int(11) unsigned"
// counts as "int".
func (t Target) hasType(column string, types []string) bool {
	c, _ := t.Table.Column(column)
	end := strings.IndexAny(c.DatabaseType+" ", "( ")
	return slices.Contains(types, c.DatabaseType[:end])
}

// isPlainText reports whether text is ASCII without backslashes. The server then reads it the same way in every
// character set, with or without backslash escapes.
func isPlainText(text string) bool {
	return !strings.ContainsFunc(text, func(r rune) bool { return r > unicode.MaxASCII || r == '\\' })
}
