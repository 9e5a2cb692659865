package sqlparse

// Listed describes the rows of an INSERT, as far as its text shows them. It serves
// the statements for which Statement.Rows stays empty, such as INSERT … SELECT. The
// number of values in each row is not checked.
type Listed struct {
	// Rows holds the rows of VALUES. For INSERT … SELECT, it holds the select list as a single row.
	Rows [][]Value
	// Conflict is the action on conflicting rows. In ascending order, the values are
	// 0 (fail), Skip, Change and Replace. An INSERT … SELECT counts at least as
	// Skip, because its query may return no row.
	Conflict Conflict
}

// peekListedRows parses the VALUES or SELECT that comes next. It has a value receiver, so the caller's position does not
// advance. It returns nil if the INSERT gets its rows in another way.
func (w walker) peekListedRows(returning span) *Listed {
	l := &Listed{Conflict: w.st.Conflict}
	_ = w.accept("OVERRIDING", "", "VALUE")
	if w.word(w.at, "SELECT") {
		l = w.selectList()
	}
	// Parse the rows of VALUES, if that comes next: the outer loop reads the rows,
	// and the inner loop the values of one row.
	for more := w.accept("VALUES"); more && w.acceptPunct('('); more = w.acceptPunct(',') {
		var row []Value
		for more := true; more; more = w.acceptPunct(',') {
			from := w.at
			w.skipTo(1, ',')
			row = append(row, w.value(w.withoutSimpleCast(span{from, w.at})))
		}
		w.at++ // the closing parenthesis, where skipTo stopped
		l.Rows = append(l.Rows, row)
	}
	switch {
	case l == nil || len(l.Rows) == 0:
		return nil
	case w.updatesOnConflict(returning):
		l.Conflict = Change
	case w.word(w.at, "ON", "CONFLICT"):
		l.Conflict = Skip
	}
	return l
}

// selectList parses the select list of the SELECT that comes next. It returns nil if the list has a star, or if the
// SELECT is combined with other queries, as by UNION.
func (w walker) selectList() *Listed {
	l := &Listed{Rows: make([][]Value, 1), Conflict: max(w.st.Conflict, Skip)}
	// Scan backwards, so that end becomes the first keyword after the select list.
	end := len(w.tokens)
	for i := len(w.tokens) - 1; i > w.at; i-- {
		if w.tokens[i].depth != 0 {
			continue
		}
		switch {
		case w.isOneOf(i, []string{"UNION", "EXCEPT", "INTERSECT"}):
			return nil
		case w.isOneOf(i, []string{"FROM", "WHERE", "ON", "RETURNING"}):
			end = i
		}
	}
	items := w.splitAtCommas(span{w.at + 1, end})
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
		value, certain := w.constant(w.withoutSimpleCast(item))
		if !certain {
			value = Value{Kind: ValueExpr}
		}
		l.Rows[0] = append(l.Rows[0], value)
	}
	return l
}
