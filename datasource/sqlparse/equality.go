package sqlparse

import (
	"strconv"
	"strings"
)

// Equality is a condition that holds for every row that a statement matches: Column
// equals one of Values, according to the database's comparison rules. For example,
// "WHERE id IN (1, 2) AND n > 0" has an Equality for id. From such conditions, AT
// can tell which rows a statement names before it runs.
//
// Column is spelled as in the statement, without its qualifier. The caller must check that the table has such a column.
type Equality struct {
	Column string
	// Values are of the kinds ValueParam and ValueLiteral. A literal is an int64, uint64, float64 or string.
	Values []Value
}

// maxNesting limits the depth of parentheses that readEqualities and withoutParentheses look into, because each level
// costs another pass over the tokens.
const maxNesting = 32

// readEqualities finds the conjuncts (operands of AND) of a condition that are an
// Equality or a KeyList, and adds them to the statement. A KeyList compares several
// columns at once, or one column with an array. A span is a range of token indexes.
func (w *walker) readEqualities(condition span) {
	if condition.empty() || w.tokens[condition.from].depth > maxNesting {
		return
	}
	for _, p := range w.conjuncts(condition) {
		if inner := w.withoutParentheses(p); inner != p {
			w.readEqualities(inner)
		} else if e, ok := w.equality(p); ok {
			w.st.Equalities = append(w.st.Equalities, e)
		} else if l, ok := w.keyList(p); ok {
			w.st.KeyLists = append(w.st.KeyLists, l)
		}
	}
}

// setEqualities sets the Equalities and KeyLists of each table from the top-level WHERE clause. A condition on an
// unqualified column is given to every table.
func (s *source) setEqualities(tables ...*Statement) {
	clauses, _ := s.findClauses(0)
	for _, t := range tables {
		t.Equalities = nil
		t.KeyLists = nil
		(&walker{source: s, st: t}).readEqualities(clauses[sectionWhere])
	}
}

// conjuncts splits a condition at its top-level ANDs. It returns nil if the span is a subquery, or has an operator with
// a lower precedence than AND, such as OR.
func (w *walker) conjuncts(p span) (all []span) {
	depth := w.tokens[p.from].depth
	from := p.from
	openCases := 0    // the number of CASE expressions that are open
	openBetweens := 0 // the number of BETWEENs whose AND is still to come
	for i := p.from; i < p.to; i++ {
		switch {
		case w.tokens[i].depth != depth || w.punct(i-1, '.'): // Skip tokens inside parentheses, and qualified names.
		case w.word(i, "CASE"):
			openCases++
		case w.word(i, "END") && openCases == 0:
			return nil // A column is named "end", so an earlier END may not have closed its CASE either.
		case w.word(i, "END"):
			openCases--
		case openCases > 0:
		case w.word(i, "OR"), w.word(i, "XOR"), w.word(i, "SELECT"), w.punct(i, ':') && w.punct(i+1, '='),
			w.pipesAreOr && w.punct(i, '|') && w.punct(i+1, '|'):
			return nil
		case w.word(i, "BETWEEN"):
			openBetweens++
		case w.word(i, "AND") && openBetweens > 0:
			openBetweens--
		case w.word(i, "AND"):
			all = append(all, span{from, i})
			from = i + 1
		}
	}
	return append(all, span{from, p.to})
}

// withoutParentheses returns a span without the parentheses that enclose all of it.
func (w *walker) withoutParentheses(p span) span {
	for p.to-p.from > 2 && w.punct(p.from, '(') && w.tokens[p.from].depth <= maxNesting {
		for i := p.from + 1; i < p.to-1; i++ {
			if w.tokens[i].depth == w.tokens[p.from].depth {
				return p // the first parenthesis closes early, as in (a) + (b)
			}
		}
		p = span{p.from + 1, p.to - 1}
	}
	return p
}

// equality parses "column = value", "value = column" or "column IN (value, …)".
func (w *walker) equality(p span) (Equality, bool) {
	for i := p.from; i < p.to; i++ {
		left := span{p.from, i}
		right := span{i + 1, p.to}
		switch {
		case w.tokens[i].depth != w.tokens[p.from].depth:
		case w.word(i, "IN"):
			list := w.withoutParentheses(right)
			e, ok := w.equalityOf(left, list)
			return e, ok && list != right // The list must be in parentheses.
		case w.punct(i, '='):
			if e, ok := w.equalityOf(left, right); ok {
				return e, true
			}
			return w.equalityOf(right, left)
		}
	}
	return Equality{}, false
}

// equalityOf builds an Equality if column names a column of the statement's table, and list consists of constants.
func (w *walker) equalityOf(column, list span) (e Equality, ok bool) {
	e.Column, ok = w.columnName(w.withoutParentheses(column))
	if !ok {
		return e, false
	}
	for _, item := range w.splitAtCommas(list) {
		v, ok := w.constant(w.withoutSimpleCast(w.withoutParentheses(item)))
		if !ok {
			return e, false
		}
		e.Values = append(e.Values, v)
	}
	return e, len(e.Values) > 0
}

// columnName parses [[schema.]table.]column. If there is a qualifier, it must name the statement's table.
func (w *walker) columnName(p span) (string, bool) {
	name, ok := w.name(p.to - 1)
	switch p.to - p.from {
	case 1:
		return name, ok && w.value(p).Kind == ValueExpr // not TRUE or NULL
	case 3:
		return name, ok && w.isOwnQualifier(p.from)
	case 5:
		return name, ok && w.punct(p.from+1, '.') && w.isOwnQualifier(p.from+2)
	}
	return "", false
}

// withoutSimpleCast reduces PostgreSQL's x::type and CAST(x AS type) to x, if x is a single token. It returns any other span
// unchanged.
func (w *walker) withoutSimpleCast(p span) span {
	switch {
	case !w.typedArguments:
	case w.punct(p.from+1, ':') && w.punct(p.from+2, ':') && w.isType(span{p.from + 3, p.to}):
		return span{p.from, p.from + 1}
	case w.word(p.from, "CAST") && w.punct(p.from+1, '(') && w.word(p.from+3, "AS") && w.isType(span{p.from + 4, p.to - 1}):
		return span{p.from + 2, p.from + 3}
	}
	return p
}

// isType reports whether a span looks like a simple type: a name with an optional length and optional brackets, such as
// varchar(10)[].
func (w *walker) isType(p span) bool {
	if w.punct(p.to-2, '[') && w.punct(p.to-1, ']') {
		p.to -= 2
	}
	if p.to-p.from == 4 && w.punct(p.from+1, '(') && w.punct(p.from+3, ')') {
		p.to -= 3
	}
	_, named := w.name(p.from)
	return named && p.to-p.from == 1
}

// constant parses a placeholder or a literal. It returns false for anything else, and for a literal whose exact value
// is uncertain.
func (w *walker) constant(p span) (Value, bool) {
	v := w.value(p)
	switch literal := v.Literal.(type) {
	case string:
		return v, !w.backslashEscapes || !strings.Contains(literal, `\`) // Backslash escapes have not been decoded.
	case float64: // The conversion may have rounded a decimal or a large integer.
		if n, err := strconv.ParseUint(w.text(p.from), 10, 64); err == nil {
			return Value{Kind: ValueLiteral, Literal: n}, true
		}
		const exactDigits = 15 // a float64 preserves any decimal with this many digits
		text := w.text(p.to - 1)
		return v, len(text) <= exactDigits && !strings.ContainsAny(text, "eE")
	}
	return v, v.Kind == ValueParam || v.Kind == ValueLiteral
}
