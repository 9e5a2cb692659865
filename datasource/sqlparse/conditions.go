package sqlparse

import (
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/datasource/schema"
)

// Condition describes how one conjunct (an operand of AND) of a WHERE clause or a
// constraint depends on columns. Several global transactions may change a column
// that is declared as a counter, such as a stock level, at the same time. AT uses a
// Condition to decide whether the conjunct stays true when another transaction's
// change is rolled back.
//
// For example, "stock - reserved >= 5" has stock in Lower and reserved in Upper.
type Condition struct {
	// Lower lists the columns that have a lower bound: the condition stays true when they increase. Upper lists the
	// columns that have an upper bound. Other lists all remaining names, which may include keywords and functions.
	Lower, Upper, Other []string
}

// Mirror returns a copy of the condition in which the given columns have moved from Lower to Upper, and from Upper to
// Lower.
func (c Condition) Mirror(columns []string) Condition {
	mirrored := Condition{Other: c.Other}
	for i, name := range slices.Concat(c.Lower, c.Upper) {
		isLower := i < len(c.Lower)
		if slices.ContainsFunc(columns, func(column string) bool { return strings.EqualFold(column, name) }) {
			isLower = !isLower
		}
		if isLower {
			mirrored.Lower = append(mirrored.Lower, name)
		} else {
			mirrored.Upper = append(mirrored.Upper, name)
		}
	}
	return mirrored
}

// Constraints returns the conditions that the definition of a table, an index or a constraint imposes on a row's
// values. Columns on which a unique index, a foreign key or a generated column depends are listed in Condition.Other.
func Constraints(d schema.Dialect, definition string) (conditions []Condition, err error) {
	rules, err := dialectOf(d, ANSIQuotes) // A catalogue uses double quotes for names only, never for strings.
	if err != nil {
		return nil, err
	}
	src, err := scanAll(rules, definition)
	if err != nil {
		return nil, err
	}
	w := &walker{source: src, st: new(Statement)}
	parts := []span{{0, len(w.tokens)}} // ranges of tokens; for a table, one for each column or constraint
	if w.word(0, "CREATE", "TABLE") {
		parts = w.splitAt(w.nextGroup(0), ',')
	}
	for _, p := range parts {
		for i := p.from; i < p.to; i++ {
			switch {
			case w.word(i, "CHECK"):
				conditions = append(conditions, w.conditions(w.nextGroup(i))...)
			case w.word(i, "UNIQUE"), w.word(i, "EXCLUDE"), w.word(i, "REFERENCES"), w.word(i, "AS") && w.punct(i+1, '('):
				conditions = append(conditions, Condition{Other: w.namesIn(p)})
			}
		}
	}
	return conditions, nil
}

// nextGroup returns the contents of the first pair of parentheses at or after token i.
func (w *walker) nextGroup(i int) span {
	for i < len(w.tokens) && !w.punct(i, '(') {
		i++
	}
	end := i + 1
	for end < len(w.tokens) && w.tokens[end].depth > w.tokens[i].depth {
		end++
	}
	return span{i + 1, end}
}

// conditions splits the expression p at its ANDs, and describes each conjunct.
func (w *walker) conditions(p span) (all []Condition) {
	p = w.withoutParentheses(p)
	if p.empty() {
		return nil
	}
	conjuncts := w.conjuncts(p)
	if len(conjuncts) < 2 {
		return w.comparison(p)
	}
	for _, conjunct := range conjuncts {
		all = append(all, w.conditions(conjunct)...)
	}
	return all
}

// comparison describes a conjunct that uses <, <=, >, >= or BETWEEN. For any other conjunct, it puts all names into
// Condition.Other.
func (w *walker) comparison(p span) []Condition {
	for i := p.from; i < p.to; i++ {
		left := span{p.from, i}
		right := span{i + 1, p.to}
		if w.punct(i+1, '=') { // ">=" and "<=" are two tokens each.
			right.from++
		}
		switch {
		case right.empty() || w.tokens[i].depth != w.tokens[p.from].depth: // Skip the last token, and tokens inside parentheses.
		case w.punct(i, '>'):
			return []Condition{w.atLeast(left, right)}
		case w.punct(i, '<'):
			return []Condition{w.atLeast(right, left)}
		case w.word(i, "BETWEEN"):
			if ends := w.conjuncts(right); len(ends) == 2 {
				return []Condition{w.atLeast(left, ends[0]), w.atLeast(ends[1], left)}
			}
			return []Condition{{Other: w.namesIn(p)}}
		}
	}
	return []Condition{{Other: w.namesIn(p)}}
}

// atLeast describes the comparison "high >= low".
func (w *walker) atLeast(high, low span) (c Condition) {
	bothArithmetic := w.isArithmetic(high) && w.isArithmetic(low)
	// Look at the terms of "high - low >= 0". An added column has a lower bound, and a subtracted column an upper
	// bound.
	for _, t := range append(w.terms(high, false /* minus */), w.terms(low, true /* minus */)...) {
		name, isColumn := w.columnName(t.span)
		switch {
		case !isColumn || !bothArithmetic:
			c.Other = append(c.Other, w.namesIn(t.span)...)
		case t.minus:
			c.Upper = append(c.Upper, name)
		default:
			c.Lower = append(c.Lower, name)
		}
	}
	return c
}

// namesIn lists the words and quoted names of a span, without qualifiers.
func (w *walker) namesIn(p span) (all []string) {
	for i := p.from; i < p.to; i++ {
		if name, ok := w.name(i); ok && !w.punct(i+1, '.') {
			all = append(all, name)
		}
	}
	return all
}
