package sqlparse

import "slices"

// Listed is what the text of an INSERT says of its rows. Their lengths are not checked.
type Listed struct {
	// Rows are those of VALUES, or the select list of its query as one row.
	Rows [][]Value
	// Conflict is what it does to the rows that it meets. A query may give no row, which counts as Skip.
	Conflict Conflict
}

// listed reads the source of rows that comes next, without taking it. It returns nil if that has another form.
func (w walker) listed(returning span) *Listed {
	l := &Listed{Conflict: w.st.Conflict}
	_ = w.accept("OVERRIDING", "", "VALUE")
	if w.word(w.at, "SELECT") {
		l = w.selectList()
	}
	for more := w.accept("VALUES"); more && w.acceptPunct('('); more = w.acceptPunct(',') {
		var row []Value
		for more := true; more; more = w.acceptPunct(',') {
			from := w.at
			w.skip(1, ',')
			row = append(row, w.value(w.uncast(span{from, w.at})))
		}
		w.at++ // the closing parenthesis, where skip stopped
		l.Rows = append(l.Rows, row)
	}
	switch {
	case l == nil || len(l.Rows) == 0:
		return nil
	case w.updates(returning):
		l.Conflict = Change
	case w.word(w.at, "ON", "CONFLICT"):
		l.Conflict = Skip
	}
	return l
}

// selectList reads the SELECT that comes next. It returns nil if the list has a star, or if other queries add rows.
func (w walker) selectList() *Listed {
	l := &Listed{Rows: make([][]Value, 1), Conflict: max(w.st.Conflict, Skip)}
	end := len(w.tokens)
	for i := len(w.tokens) - 1; i > w.at; i-- {
		is := func(word string) bool { return w.tokens[i].depth == 0 && w.word(i, word) }
		switch {
		case slices.ContainsFunc([]string{"UNION", "EXCEPT", "INTERSECT"}, is):
			return nil
		case slices.ContainsFunc([]string{"FROM", "WHERE", "ON", "RETURNING"}, is):
			end = i
		}
	}
	items := w.items(span{w.at + 1, end})
	if len(items) == 0 {
		return nil
	}
	for _, item := range items {
		if w.punct(item.to-1, '*') || item.empty() {
			return nil
		}
		if item.to-item.from > 2 && w.word(item.to-2, "AS") {
			item.to -= 2
		}
		value, certain := w.constant(w.uncast(item))
		if !certain {
			value = Value{Kind: ValueExpr}
		}
		l.Rows[0] = append(l.Rows[0], value)
	}
	return l
}
