package sqlparse

import (
	"slices"
	"strings"
)

// Delta is an assignment "column = column + amount" or "column = column - amount".
// AT uses it to recognize changes of counters, such as a stock level, which several
// global transactions may make at the same time.
type Delta struct {
	Column string
	Minus  bool
	// Amount is a ValueParam or a ValueLiteral. Any cast around it was dropped, and a literal may have lost digits, so
	// only its sign is reliable.
	Amount Value
}

// deltas returns the assignments of an UPDATE that have the form of a Delta. The SET
// clause ends before token setEnd. Here and below, a span is a range of token
// indexes.
func (w *walker) deltas(setEnd int) (all []Delta) {
	set := 0
	for set < setEnd && !w.isTopLevelWord(set, "SET") {
		set++
	}
	for _, p := range w.splitAt(span{set + 1, setEnd}, ',') {
		sides := w.splitAt(p, '=')
		if len(sides) != 2 {
			continue
		}
		column, isColumn := w.columnName(sides[0])
		terms := w.terms(sides[1], false /* minus */)
		columnTerm := slices.IndexFunc(terms, func(t term) bool {
			name, ok := w.columnName(w.withoutCoalesce(t.span))
			return ok && !t.minus && strings.EqualFold(name, column)
		})
		if !isColumn || len(terms) != 2 || columnTerm < 0 {
			continue
		}
		other := terms[1-columnTerm]
		if amount := w.value(w.withoutCast(other.span)); amount.Kind == ValueParam || amount.Kind == ValueLiteral {
			all = append(all, Delta{Column: column, Minus: other.minus, Amount: amount})
		}
	}
	return all
}

// splitAt splits a span at each occurrence of mark that is not inside nested parentheses.
func (w *walker) splitAt(p span, mark byte) (all []span) {
	from := p.from
	for i := p.from; i < p.to; i++ {
		if w.tokens[i].depth == w.tokens[p.from].depth && w.punct(i, mark) {
			all = append(all, span{from, i})
			from = i + 1
		}
	}
	return append(all, span{from, p.to})
}

// argumentsOf returns the argument list, if the whole span is a single call of the given function.
func (w *walker) argumentsOf(p span, function string) (span, bool) {
	list := span{p.from + 1, p.to}
	inner := w.withoutParentheses(list)
	return inner, w.word(p.from, function) && inner != list
}

// withoutCoalesce reduces COALESCE(x, y) to x. The ORM ent wraps the column of an increment in this way.
func (w *walker) withoutCoalesce(p span) span {
	if list, ok := w.argumentsOf(p, "COALESCE"); ok {
		return w.splitAt(list, ',')[0]
	}
	return p
}

// withoutCast reduces x::type and CAST(x AS type) to x. Queries for sqlc need such casts on their arguments.
func (w *walker) withoutCast(p span) span {
	if list, ok := w.argumentsOf(p, "CAST"); ok && w.word(list.from+1, "AS") {
		return span{list.from, list.from + 1}
	}
	// "::" is two tokens, so x::type splits into three parts, of which the second is empty.
	parts := w.splitAt(p, ':')
	if len(parts) != 3 || !parts[1].empty() {
		return p
	}
	// Only a size in parentheses may follow the type's name, as in numeric(9, 2).
	size := span{parts[2].from + 1, p.to}
	if size.empty() || w.withoutParentheses(size) != size {
		return w.withoutParentheses(parts[0])
	}
	return p
}

// term is an operand of a sum.
type term struct {
	span
	minus bool
}

// terms splits a sum into its operands. Any other expression is a single term. If minus is true, all signs are
// inverted.
func (w *walker) terms(p span, minus bool) (all []term) {
	p = w.withoutParentheses(p)
	if !w.isArithmetic(p) {
		return []term{{p, minus}}
	}
	from := p.from
	subtracted := minus
	for i := p.from + 1; i < p.to; i++ {
		isPlusOrMinus := w.punct(i, '+') || w.punct(i, '-')
		if !isPlusOrMinus || w.tokens[i].depth != w.tokens[p.from].depth || !w.endsOperand(i-1) {
			continue
		}
		all = append(all, w.terms(span{from, i}, subtracted)...)
		from = i + 1
		subtracted = minus
		if w.punct(i, '-') {
			subtracted = !minus
		}
	}
	if from == p.from {
		return []term{{p, minus}}
	}
	return append(all, w.terms(span{from, p.to}, subtracted)...)
}

// endsOperand reports whether token i can be the last token of an operand. A + or - after it is then a binary operator,
// not a sign.
func (w *walker) endsOperand(i int) bool { return w.tokens[i].kind != tokenPunct || w.punct(i, ')') }

// isArithmetic reports whether a span can be split at + and -, because it has no top-level operator with a lower
// precedence.
func (w *walker) isArithmetic(p span) bool {
	for i := p.from; i < p.to; i++ {
		switch t := w.tokens[i]; {
		case t.depth != w.tokens[p.from].depth:
		case t.kind == tokenPunct:
			if !strings.Contains("+-*/%.:()", w.text(i)) {
				return false
			}
		case w.word(i, "NOT"), w.word(i, "SELECT"), i > p.from && w.endsOperand(i-1):
			// the last case is a keyword operator, such as IS or DIV
			return false
		}
	}
	return !p.empty()
}
