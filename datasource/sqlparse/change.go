package sqlparse

import "strings"

// insert parses an INSERT, starting at the keyword INTO.
func (w *walker) insert() (err error) {
	w.st.Kind = Insert
	if !w.accept("INTO") {
		return w.unexpected("INTO")
	}
	if err := w.table(); err != nil {
		return err
	}
	if w.punct(w.at, '(') && !w.queryNext(w.at+1) {
		w.st.Columns, err = w.targets()
		if err != nil {
			return err
		}
	}
	if w.at >= len(w.tokens) {
		return w.unexpected("VALUES")
	}
	if w.writesInside() {
		return Refuse("a WITH clause that writes", RemedyReadFirst)
	}

	found, _ := w.sections(w.at)
	w.st.Listed = w.listed(found[sectionReturning])
	if w.wrapped {
		return w.insertWrapped(found)
	}
	insertsFromQuery := w.queryNext(w.at) && !w.word(w.at, "VALUES")
	usesReturning := w.supportsReturning || w.st.Conflict == Skip || insertsFromQuery
	if usesReturning && w.st.Conflict != Replace && !w.updates(found[sectionReturning]) {
		w.st.Conflict = 0 // RETURNING reports exactly the new rows, so skipped rows need no special handling.
		return w.returned(found, true)
	}

	// In all other cases, AT must know the new rows before the statement runs.
	_ = w.accept("OVERRIDING", "", "VALUE")
	switch {
	case w.accept("DEFAULT", "VALUES"):
		w.st.Columns = []string{}
		w.st.Rows = [][]Value{{}}
	case w.accept("VALUES"):
		if err := w.values(); err != nil {
			return err
		}
		if !w.supportsReturning {
			w.expressions(w.st)
		}
	case w.queryNext(w.at) && !w.supportsReturning && w.verb == 0:
		if err := w.selected(found); err != nil {
			return err
		}
	case w.queryNext(w.at):
		return Refuse("INSERT … SELECT: the new rows, or those that they meet, are not known beforehand", RemedyValues)
	default:
		return w.unexpected("VALUES")
	}
	if err := w.onConflict(); err != nil {
		return err
	}
	if w.at < len(w.tokens) && !w.word(w.at, "RETURNING") {
		return w.unexpected("the end of the statement")
	}
	if err := w.returned(found, w.supportsReturning); err != nil {
		return err
	}
	return CheckRows(w.st)
}

// selected parses the query of a SQLite INSERT … SELECT that updates or replaces conflicting rows.
func (w *walker) selected(found [sectionCount]span) error {
	if !found[sectionReturning].empty() {
		return Refuse("INSERT … SELECT with RETURNING that changes or replaces rows", "leave RETURNING out")
	}
	query := span{w.at, w.at}
	for query.to < len(w.tokens) && !w.conflictAt(query.to) {
		query.to++
	}
	again, err := w.repeatable(w, query)
	if err != nil {
		return err
	}
	w.at = query.to
	w.st.Selected = &Selected{Query: w.expr(query)}
	if !again {
		w.st.Selected.Once = "the clock or random values"
	}
	return nil
}

// queryNext reports whether a query or an opening parenthesis begins at token i.
func (w *walker) queryNext(i int) bool {
	return w.word(i, "SELECT") || w.word(i, "WITH") || w.word(i, "VALUES") || w.word(i, "TABLE") || w.punct(i, '(')
}

// updates reports whether an INSERT may update conflicting rows, that is, whether it has an ON CONFLICT clause that
// does not end with DO NOTHING. If it does not, RETURNING reports only inserted rows.
func (w *walker) updates(returning span) bool {
	end := len(w.tokens)
	if returning.from > 0 {
		end = returning.from - 1
	}
	for i := w.at; i < end; i++ {
		if w.isTopLevelWord(i, "ON", "CONFLICT") {
			doesNothing := w.word(end-2, "DO", "NOTHING") && w.tokens[end-1].depth == 0
			return !doesNothing
		}
	}
	return false
}

// onConflict parses ON CONFLICT … DO NOTHING or ON CONFLICT … DO UPDATE SET … [WHERE …], if such a clause comes next.
func (w *walker) onConflict() error {
	if !w.accept("ON", "CONFLICT") {
		return nil
	}
	for !w.isTopLevelWord(w.at, "DO") {
		w.at++
		if w.at >= len(w.tokens) {
			return w.unexpected("DO")
		}
	}
	w.at++
	switch {
	case w.accept("NOTHING"):
		w.st.Conflict = Skip
	case w.accept("UPDATE", "SET"):
		w.st.Conflict = Change
		found, head := w.sections(w.at)
		if err := w.assignments(head); err != nil {
			return err
		}
		w.at = len(w.tokens)
		if returning := found[sectionReturning]; returning.from > 0 {
			w.at = returning.from - 1
		}
	default:
		return w.unexpected("NOTHING or UPDATE SET")
	}
	for i := range w.tokens {
		if w.isTopLevelWord(i, "ON", "CONFLICT") && w.word(i-1, "NOTHING") {
			return Refuse("several ON CONFLICT clauses", "write one, or a SELECT … FOR UPDATE followed by INSERT or UPDATE")
		}
	}
	return nil
}

// targets parses a list of assignment targets, such as (a, b.field, c[1]), and returns the column names: a, b and c.
func (w *walker) targets() ([]string, error) {
	var columns []string
	depth := w.tokens[w.at].depth + 1
	w.at++ // the opening parenthesis
	for {
		column, err := w.identifier("a column")
		if err != nil {
			return nil, err
		}
		columns = append(columns, column)
		if w.punct(w.at, '.') || w.punct(w.at, '[') {
			w.skip(depth, ',')
		}
		if w.acceptPunct(')') {
			return columns, nil
		}
		if !w.acceptPunct(',') {
			return nil, w.unexpected(`","`)
		}
	}
}

// values parses the rows of a VALUES clause into Statement.Rows.
func (w *walker) values() error {
	for {
		if !w.acceptPunct('(') {
			return w.unexpected(`"("`)
		}
		var row []Value
		for {
			from := w.at
			w.skip(1, ',')
			if w.at == from {
				return w.unexpected("a value")
			}
			row = append(row, w.value(span{from, w.at}))
			if !w.acceptPunct(',') {
				break
			}
		}
		w.at++ // the closing parenthesis, where skipTo stopped
		w.st.Rows = append(w.st.Rows, row)
		if !w.acceptPunct(',') {
			return nil
		}
	}
}

func (w *walker) update() error {
	w.st.Kind = Update
	w.at++
	w.st.Ignores = w.accept("OR", "IGNORE")
	if w.word(w.at, "OR") && !w.accept("OR", "ABORT") {
		return Refuse("UPDATE OR "+strings.ToUpper(w.text(min(w.at+1, len(w.tokens)-1)))+", which may change other rows, or leave half of them", remedyPlainOr)
	}
	if err := w.table(); err != nil {
		return err
	}
	if !w.accept("SET") {
		return w.unexpected("SET")
	}
	found, head := w.sections(w.at)
	others := span{head, head} // the tables of UPDATE … FROM
	for i := w.at; i < head; i++ {
		if w.isTopLevelWord(i, "FROM") && !w.word(i-1, "DISTINCT") { // "IS DISTINCT FROM" is an operator
			others = span{i + 1, head}
			head = i
		}
	}
	if others.empty() && others.from > head { // FROM is present, but no table follows it
		w.at = others.from
		return w.unexpected("a table")
	}
	if err := w.assignments(head); err != nil {
		return err
	}
	return w.chosen(found, others)
}

// parseAssignments parses the assignments of a SET clause, which ends before token end.
func (w *walker) assignments(head int) error {
	for w.at < head {
		if err := w.assignment(head); err != nil {
			return err
		}
		if w.at < head && !w.acceptPunct(',') {
			return w.unexpected(`","`)
		}
	}
	if len(w.st.Set) == 0 || w.punct(head-1, ',') {
		return w.unexpected("an assignment")
	}
	return nil
}

// parseAssignment parses "column = value" or "(a, b) = value", and stops at token end at the latest. The column may
// have subscripts or fields.
func (w *walker) assignment(head int) error {
	if w.punct(w.at, '(') {
		columns, err := w.targets()
		if err != nil {
			return err
		}
		w.st.Set = append(w.st.Set, columns...)
	} else {
		column, err := w.identifier("a column")
		if err != nil {
			return err
		}
		w.st.Set = append(w.st.Set, column)
		if w.punct(w.at, '.') || w.punct(w.at, '[') {
			w.skip(0, '=')
		}
	}
	if w.at >= head || !w.acceptPunct('=') {
		return w.unexpected(`"="`)
	}
	return w.assigned(head)
}

// parseAssignedValue parses the right side of an assignment into Statement.SetTo, and stops at token end at the latest.
func (w *walker) assigned(head int) error {
	from := w.at
	for w.at < head && !w.isTopLevelPunct(w.at, ',') {
		w.at++
	}
	if w.at == from {
		return w.unexpected("a value")
	}
	value := Value{Kind: ValueExpr}
	if len(w.st.Set) == len(w.st.SetTo)+1 { // a single column is assigned, not a list
		value = w.classifyAssignedValue(w.st.Set[len(w.st.SetTo)], span{from, w.at})
	}
	for len(w.st.SetTo) < len(w.st.Set) {
		w.st.SetTo = append(w.st.SetTo, value)
	}
	return nil
}

// classifyAssignedValue classifies the expression p that is assigned to column. In addition to ordinary values, it
// recognizes "n = n" and "n = t.n" as ValueSame, and "n = excluded.n" as ValueInserted.
func (w *walker) classifyAssignedValue(column string, p span) Value {
	value := w.value(p)
	lastName, _ := w.name(p.to - 1)
	if !strings.EqualFold(lastName, column) {
		return value
	}
	length := p.to - p.from
	qualifier, _ := w.name(p.from)
	switch {
	case length == 1, length == 3 && w.ownColumn(p.from):
		value.Kind = ValueSame
	case length == 3 && strings.EqualFold(qualifier, "excluded") && w.punct(p.from+1, '.'):
		value.Kind = ValueInserted
	}
	return value
}

// ownColumn reports whether token i is the name or alias of the statement's table, followed by a dot.
func (w *walker) ownColumn(i int) bool {
	qualifier, ok := w.name(i)
	return ok && w.punct(i+1, '.') && (strings.EqualFold(qualifier, w.st.Table) || strings.EqualFold(qualifier, w.st.Alias))
}

func (w *walker) delete() error {
	w.st.Kind = Delete
	w.at++
	if !w.accept("FROM") {
		return w.unexpected("FROM")
	}
	if err := w.table(); err != nil {
		return err
	}
	found, head := w.sections(w.at)
	hasUsing := w.supportsReturning && w.word(w.at, "USING") // only PostgreSQL has DELETE … USING
	if w.at != head && !hasUsing {
		return w.unexpected("WHERE")
	}
	others := span{head, head}
	if w.at != head {
		others.from = w.at + 1
	}
	return w.chosen(found, others)
}

// parseRowClauses parses the clauses that select the statement's rows (WHERE, ORDER BY and LIMIT), and RETURNING.
// otherTables holds any additional tables, from UPDATE … FROM or DELETE … USING.
func (w *walker) chosen(found [sectionCount]span, others span) error {
	for _, which := range []section{sectionWhere, sectionOrder, sectionLimit} {
		if clause := found[which]; clause.from > 0 && clause.empty() {
			w.at = clause.from
			return w.unexpected("an expression")
		}
	}
	again, err := w.repeatable(w, found[sectionWhere])
	if err != nil {
		return err
	}
	if w.verb > 0 || !others.empty() {
		if err := w.join(others, again && found[sectionLimit].empty()); err != nil {
			return err
		}
	}
	if w.supportsReturning && w.st.Kind == Delete {
		// RETURNING reveals whether the DELETE matched different rows than an earlier query.
		w.st.Where = w.expr(found[sectionWhere])
	} else {
		w.rows(w.st, found, again)
	}
	if w.st.Kind == SelectForUpdate {
		return nil
	}
	return w.returned(found, w.supportsReturning)
}

// fillJoined fills in Statement.Joined with the WITH clause and the additional tables, so that AT can query the
// statement's rows. The parameter repeatable is true if the WHERE clause is repeatable and there is no LIMIT.
// fillJoined refuses the statement unless all of its parts are repeatable.
func (w *walker) join(others span, again bool) error {
	for _, part := range []span{{0, w.verb}, others} {
		same, err := w.repeatable(w, part)
		if err != nil {
			return err
		}
		again = again && same
	}
	if !again {
		return Refuse("an UPDATE or DELETE with further tables or a WITH clause, whose clauses may choose other rows when they run again", RemedyArgument+", or "+RemedyReadFirst)
	}
	w.st.Joined = &Joined{}
	if w.verb > 0 {
		w.st.Joined.With = w.expr(span{1, w.verb})
	}
	from := w.expr(w.own)
	if !others.empty() {
		more := w.expr(others)
		from = Expr{from.SQL + ", " + more.SQL, append(from.Params, more.Params...)}
	}
	w.st.Joined.From = from
	return nil
}

// parseReturning parses the RETURNING clause. If there is none and addIfMissing is true, it sets Statement.Head to the
// statement with RETURNING appended, so that AT can get the changed rows from the result.
func (w *walker) returned(found [sectionCount]span, add bool) error {
	clause := found[sectionReturning]
	last := len(w.tokens) - 1
	switch {
	case clause.from > 0 && clause.empty():
		w.at = clause.from
		return w.unexpected("an expression")
	case clause.from > 0 && clause.to <= last:
		w.at = clause.to
		return w.unexpected("the end of the statement")
	case add && (w.punct(last, '.') || w.word(last, "AS") || w.word(last, "FOR")):
		// The database would read the added RETURNING as a name.
		w.at = len(w.tokens)
		return w.unexpected("a name")
	case clause.from == 0 && add:
		w.st.Head = w.textOf(0, len(w.tokens)) + " RETURNING "
	}
	w.returning(w.st, found)
	return nil
}

// writesInside reports whether a writing statement begins anywhere inside parentheses. That is valid only in a WITH
// clause.
func (w *walker) writesInside() bool {
	for i, t := range w.tokens {
		if t.depth > 0 && w.writeVerb(i) {
			return true
		}
	}
	return false
}

// writeVerbAt reports whether a statement that changes rows begins at token i.
func (w *walker) writeVerb(i int) bool {
	if w.word(i, "UPDATE") {
		inLockingClause := w.word(i-1, "FOR") || w.word(i-2, "NO", "KEY")
		return !inLockingClause && !w.punct(i-1, '.')
	}
	return w.word(i, "INSERT", "INTO") || w.word(i, "INSERT", "OR") || w.word(i, "REPLACE", "INTO") ||
		w.word(i, "MERGE", "INTO") || w.word(i, "DELETE", "FROM")
}
