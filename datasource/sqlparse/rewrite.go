package sqlparse

import (
	"maps"
	"slices"
	"strconv"
	"strings"
)

// WithReturning returns a copy of an INSERT whose Head is set. Head is the
// statement's text up to the point where AT can append result columns. WithReturning
// appends RETURNING if the statement has no Head yet. The server must support
// RETURNING.
func (st *Statement) WithReturning() *Statement {
	with := *st
	if st.Head == "" {
		with.Head = st.insertText + " RETURNING "
	}
	return &with
}

// WithDefaults rewrites an INSERT … VALUES or INSERT … SET, and parses the result with parse. Wherever a row would get
// the default value of a column in defaults, the new statement has the SQL expression from that map instead. The
// placeholders stay the same. columns lists the columns that the statement's values are assigned to.
func (st *Statement) WithDefaults(parse func(string, Mode) (*Statement, error), columns []string, defaults map[string]string) (*Statement, error) {
	list, err := st.valueList(columns)
	if err != nil {
		return nil, err
	}
	for _, name := range slices.Sorted(maps.Keys(defaults)) {
		at := list.findOrAddColumn(name)
		for i, row := range list.rows {
			isOmitted := at >= len(columns)
			if isOmitted || st.Rows[i][at].Kind == ValueDefault {
				row[at] = defaults[name]
			}
		}
	}
	return parse(list.text(), st.rules.mode)
}

// WithIntegers returns the text of an INSERT … VALUES or INSERT … SET in which row i has the integer values[i] in the
// column name. Rows that are not in the map are unchanged, and the placeholders stay the same. columns lists the
// columns that the statement's values are assigned to.
func (st *Statement) WithIntegers(columns []string, name string, values map[int]int64) (string, error) {
	list, err := st.valueList(columns)
	if err != nil {
		return "", err
	}
	at := list.findOrAddColumn(name)
	for i, value := range values {
		literal := strconv.FormatInt(value, 10)
		if at < len(columns) && st.Rows[i][at].Kind != ValueDefault {
			// Keep the old expression in the text, because it may contain
			// placeholders. Both branches of the CASE give the new value.
			literal = "CASE WHEN (" + list.rows[i][at] + ") IS NULL THEN " + literal + " ELSE " + literal + " END"
		}
		list.rows[i][at] = literal
	}
	return list.text(), nil
}

// valueList is an editable form of the columns and values of an INSERT.
type valueList struct {
	*source
	// whole covers the VALUES or SET clause.
	whole   span
	columns []string
	rows    [][]string
}

func (st *Statement) valueList(columns []string) (*valueList, error) {
	s, err := scan(st.rules, st.insertText)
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

// findOrAddColumn returns the position of a column. If the column is missing, it is added, with DEFAULT in each row.
func (l *valueList) findOrAddColumn(name string) int {
	if at := slices.IndexFunc(l.columns, func(column string) bool { return strings.EqualFold(column, name) }); at >= 0 {
		return at
	}
	l.columns = append(l.columns, name)
	for i := range l.rows {
		l.rows[i] = append(l.rows[i], "DEFAULT")
	}
	return len(l.columns) - 1
}

// text returns the whole INSERT, with a column list and a VALUES clause that are built from l.columns and l.rows.
func (l *valueList) text() string {
	var names, rows []string
	for _, name := range l.columns {
		names = append(names, l.Quote(name))
	}
	for _, row := range l.rows {
		rows = append(rows, "("+strings.Join(row, ", ")+")")
	}
	head := l.whole.from
	if l.punct(head-1, ')') { // also replace the existing column list
		for !l.punct(head, '(') {
			head--
		}
	}
	return l.sql[:l.tokens[head].start] + "(" + strings.Join(names, ", ") + ") VALUES " + strings.Join(rows, ", ") +
		l.sql[l.tokens[l.whole.to-1].end:]
}

// WithAssignment appends an assignment to the ON DUPLICATE KEY UPDATE clause of text, which is the statement's SQL or a
// rewritten form of it. A REPLACE becomes an INSERT … ON DUPLICATE KEY UPDATE with only that assignment.
//
// It returns false if placeholders would follow the assignment. It also returns
// false if the statement assigns variables, because they would keep their new values
// if the statement failed. That matters because AT uses the added assignment as a
// guard, which deliberately fails the statement if it meets an unexpected row.
func (st *Statement) WithAssignment(text, assignment string) (string, bool) {
	s, err := scan(st.rules, text)
	if err != nil {
		return "", false
	}
	end := len(s.tokens) // the assignment goes before this token: RETURNING, or the end of the statement
	for i, t := range s.tokens {
		switch {
		case i > end && t.kind == tokenParam, s.punct(i, ':') && s.punct(i+1, '='):
			return "", false
		case st.Head != "" && i < end && s.isTopLevelWord(i, "RETURNING") && !s.punct(i-1, '.'): // Head is set if there is a RETURNING clause.
			end = i
		}
	}
	verb := s.tokens[0]
	at := s.tokens[end-1].end
	if s.word(0, "REPLACE") {
		return text[:verb.start] + "INSERT" + text[verb.end:at] + " ON DUPLICATE KEY UPDATE " + assignment + text[at:], true
	}
	return text[:at] + ", " + assignment + text[at:], true
}
