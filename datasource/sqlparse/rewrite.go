package sqlparse

import (
	"maps"
	"slices"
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
	s, err := scan(st.rules, st.insert)
	if err != nil {
		return nil, err
	}
	names, rows := make([]string, len(columns)), make([][]string, len(st.Rows))
	for i, name := range columns {
		names[i] = s.Quote(name)
	}
	whole := s.eachValue(st, func(row, _ int, v span) { rows[row] = append(rows[row], s.textOf(v.from, v.to)) })
	if whole.empty() {
		return nil, Refuse("an INSERT whose values cannot be located with certainty", "write it with a plain VALUES list")
	}
	for _, name := range slices.Sorted(maps.Keys(defaults)) {
		given := slices.IndexFunc(columns, func(column string) bool { return strings.EqualFold(column, name) })
		if given < 0 {
			names = append(names, s.Quote(name))
		}
		for i := range rows {
			if given < 0 {
				rows[i] = append(rows[i], defaults[name])
			} else if st.Rows[i][given].Kind == ValueDefault {
				rows[i][given] = defaults[name]
			}
		}
	}
	lists := make([]string, len(rows))
	for i, row := range rows {
		lists[i] = "(" + strings.Join(row, ", ") + ")"
	}
	head := whole.from
	if s.punct(head-1, ')') { // the list of columns
		for !s.punct(head, '(') {
			head--
		}
	}
	text := s.sql[:s.tokens[head].start] + "(" + strings.Join(names, ", ") + ") VALUES " + strings.Join(lists, ", ") +
		s.sql[s.tokens[whole.to-1].end:]
	return parse(text, st.rules.mode)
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
