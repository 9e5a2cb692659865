package sqlparse

import (
	"maps"
	"slices"
	"strconv"
	"strings"
)

// WithReturning returns an INSERT with a Head, for a server that has RETURNING.
func (st *Statement) WithReturning() *Statement {
	with := *st
	if st.Head == "" {
		with.Head = st.insert + " RETURNING "
	}
	return &with
}

// WithDefaults returns an INSERT … VALUES or INSERT … SET in which expressions stand for the default values of
// some columns. Its placeholders are the same. columns are those that the statement's values go to.
func (st *Statement) WithDefaults(parse func(string, Mode) (*Statement, error), columns []string, defaults map[string]string) (*Statement, error) {
	list, err := st.valueList(columns)
	if err != nil {
		return nil, err
	}
	for _, name := range slices.Sorted(maps.Keys(defaults)) {
		at := list.column(name)
		for i, row := range list.rows {
			if at >= len(columns) || st.Rows[i][at].Kind == ValueDefault {
				row[at] = defaults[name]
			}
		}
	}
	return parse(list.text(), st.rules.mode)
}

// WithIntegers returns the text of an INSERT … VALUES or INSERT … SET in which some rows, by their index, have other
// values in one column. Its placeholders are the same. columns are those that the statement's values go to.
func (st *Statement) WithIntegers(columns []string, name string, values map[int]int64) (string, error) {
	list, err := st.valueList(columns)
	if err != nil {
		return "", err
	}
	at := list.column(name)
	for i, value := range values {
		literal := strconv.FormatInt(value, 10)
		if at < len(columns) && st.Rows[i][at].Kind != ValueDefault { // it may have placeholders
			literal = "CASE WHEN (" + list.rows[i][at] + ") IS NULL THEN " + literal + " ELSE " + literal + " END"
		}
		list.rows[i][at] = literal
	}
	return list.text(), nil
}

// valueList is an INSERT whose columns and values can be edited.
type valueList struct {
	*source
	// whole is the clause with the values.
	whole   span
	columns []string
	rows    [][]string
}

func (st *Statement) valueList(columns []string) (*valueList, error) {
	s, err := scan(st.rules, st.insert)
	if err != nil {
		return nil, err
	}
	l := &valueList{source: s, columns: slices.Clone(columns), rows: make([][]string, len(st.Rows))}
	l.whole = s.eachValue(st, func(row, _ int, v span) { l.rows[row] = append(l.rows[row], s.textOf(v.from, v.to)) })
	if l.whole.empty() {
		return nil, Refuse("an INSERT whose values cannot be located with certainty", "write it with a plain VALUES list")
	}
	return l, nil
}

// column returns the position of a column. One that is missing is added, with DEFAULT in each row.
func (l *valueList) column(name string) int {
	if at := slices.IndexFunc(l.columns, func(column string) bool { return strings.EqualFold(column, name) }); at >= 0 {
		return at
	}
	l.columns = append(l.columns, name)
	for i := range l.rows {
		l.rows[i] = append(l.rows[i], "DEFAULT")
	}
	return len(l.columns) - 1
}

func (l *valueList) text() string {
	var names, rows []string
	for _, name := range l.columns {
		names = append(names, l.Quote(name))
	}
	for _, row := range l.rows {
		rows = append(rows, "("+strings.Join(row, ", ")+")")
	}
	head := l.whole.from
	if l.punct(head-1, ')') { // the list of columns
		for !l.punct(head, '(') {
			head--
		}
	}
	return l.sql[:l.tokens[head].start] + "(" + strings.Join(names, ", ") + ") VALUES " + strings.Join(rows, ", ") +
		l.sql[l.tokens[l.whole.to-1].end:]
}

// WithAssignment adds a last assignment to the ON DUPLICATE KEY UPDATE of text, which is a form of the statement.
// A REPLACE becomes an INSERT with that assignment alone. It reports false if placeholders would follow the assignment,
// or if the statement sets variables, which a failure would not take back.
func (st *Statement) WithAssignment(text, assignment string) (string, bool) {
	s, err := scan(st.rules, text)
	if err != nil {
		return "", false
	}
	end := len(s.tokens)
	for i, t := range s.tokens {
		switch {
		case i > end && t.kind == tokenParam, s.punct(i, ':') && s.punct(i+1, '='):
			return "", false
		case st.Head != "" && i < end && t.depth == 0 && s.word(i, "RETURNING") && !s.punct(i-1, '.'):
			end = i
		}
	}
	verb, at := s.tokens[0], s.tokens[end-1].end
	if s.word(0, "REPLACE") {
		return text[:verb.start] + "INSERT" + text[verb.end:at] + " ON DUPLICATE KEY UPDATE " + assignment + text[at:], true
	}
	return text[:at] + ", " + assignment + text[at:], true
}
