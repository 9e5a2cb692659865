package sqlparse

// KeyList is a condition "(a, b) IN ((1, 2), …)", "(a, b) = (1, 2)" or "a = ANY (array)".
type KeyList struct {
	// Columns are spelled as in the statement, without qualifiers, like Equality.Column.
	Columns []string
	// Rows holds the tuples that the columns are compared with. Each has one value for each column.
	Rows [][]Value
	// Array is set instead of Rows for "a = ANY (array)", if the array is a placeholder or a string literal. There is
	// exactly one column then.
	Array Value
}

// keyList parses the conjunct p as a KeyList. ok is false if the conjunct has another form.
func (w *walker) keyList(p span) (l KeyList, ok bool) {
	operator := p.from
	for ; operator < p.to; operator++ {
		isOperator := w.word(operator, "IN") || w.punct(operator, '=')
		if isOperator && w.tokens[operator].depth == w.tokens[p.from].depth {
			break
		}
	}
	if operator == p.from || operator+1 >= p.to {
		return l, false
	}
	for _, item := range w.splitAtCommas(w.withoutParentheses(span{p.from, operator})) {
		column, ok := w.columnName(item)
		if !ok {
			return l, false
		}
		l.Columns = append(l.Columns, column)
	}
	right := span{operator + 1, p.to}
	switch {
	case w.word(operator+1, "ANY"):
		return w.withArray(l, w.withoutParentheses(span{operator + 2, p.to}))
	case w.word(operator, "IN"):
		return w.withRows(l, w.splitAtCommas(w.enclosed(right, '(', ')')))
	}
	return w.withRows(l, []span{right})
}

// withArray completes l from the operand of ANY. The elements of ARRAY[…] become Rows, and a constant becomes Array.
func (w *walker) withArray(l KeyList, array span) (_ KeyList, ok bool) {
	if w.word(array.from, "ARRAY") {
		return w.withRows(l, w.splitAtCommas(w.enclosed(span{array.from + 1, array.to}, '[', ']')))
	}
	l.Array, ok = w.constant(w.withoutSimpleCast(array))
	return l, ok && len(l.Columns) == 1
}

// withRows completes l from a list of tuples. It returns false unless each tuple has one constant for each column.
func (w *walker) withRows(l KeyList, rows []span) (KeyList, bool) {
	for _, row := range rows {
		var values []Value
		for _, item := range w.splitAtCommas(w.withoutParentheses(row)) {
			v, ok := w.constant(w.withoutSimpleCast(item))
			if !ok {
				return l, false
			}
			values = append(values, v)
		}
		if len(values) != len(l.Columns) {
			return l, false
		}
		l.Rows = append(l.Rows, values)
	}
	return l, len(rows) > 0
}

// enclosed returns the span without its first and last token, if these are the given punctuation marks. Otherwise it
// returns an empty span.
func (w *walker) enclosed(p span, first, last byte) span {
	if p.to-p.from < 2 || !w.punct(p.from, first) || !w.punct(p.to-1, last) {
		return span{}
	}
	return span{p.from + 1, p.to - 1}
}

// splitAtCommas splits a span at the commas that are not inside nested parentheses.
func (w *walker) splitAtCommas(p span) (all []span) {
	if p.empty() {
		return nil
	}
	from := p.from
	for i := p.from; i < p.to; i++ {
		if w.punct(i, ',') && w.tokens[i].depth == w.tokens[p.from].depth {
			all = append(all, span{from, i})
			from = i + 1
		}
	}
	return append(all, span{from, p.to})
}
