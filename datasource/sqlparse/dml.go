package sqlparse

import "strings"

// This file parses INSERT, UPDATE and DELETE for PostgreSQL and SQLite. AT must
// learn which rows a statement changes, and has three ways to do so:
//   - The statement reports its rows through RETURNING. AT does this for all writes on
//     PostgreSQL (supportsReturning), and for some inserts on SQLite.
//   - AT reads the rows beforehand with a query that it builds from the statement's clauses or
//     values. The clauses must then be repeatable: select the same rows when they run again.
//   - On PostgreSQL, AT runs the statement inside a larger query that also reads the old rows.
//     The statement is parsed again for that, with the flag wrapped, if it was refused.
//
// A walker is a cursor over the statement's tokens, and fills in the Statement w.st.
// A span is a range of token indexes. A clause's span excludes its keywords, so a
// clause that has a keyword but no content has from > 0 and is empty.

// parseInsert parses an INSERT, starting at the keyword INTO.
func (w *walker) parseInsert() (err error) {
	w.st.Kind = Insert
	if !w.accept("INTO") {
		return w.unexpected("INTO")
	}
	if err := w.parseTable(); err != nil {
		return err
	}
	if w.punct(w.at, '(') && !w.queryAt(w.at+1) {
		w.st.Columns, err = w.parseTargets()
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

	clauses, _ := w.findClauses(w.at)
	w.st.Listed = w.peekListedRows(clauses[sectionReturning]) // Record the values that the text shows, without consuming them.
	if w.wrapped {
		return w.parseWrappedInsert(clauses)
	}
	// RETURNING is enough if the INSERT cannot update or replace existing rows.
	// SQLite uses it only if the new rows are not simply the listed values: if rows
	// may be skipped, or come from a query.
	insertsFromQuery := w.queryAt(w.at) && !w.word(w.at, "VALUES")
	usesReturning := w.supportsReturning || w.st.Conflict == Skip || insertsFromQuery
	if usesReturning && w.st.Conflict != Replace && !w.updatesOnConflict(clauses[sectionReturning]) {
		w.st.Conflict = 0 // RETURNING reports exactly the new rows, so skipped rows need no special handling.
		return w.parseReturning(clauses, true /* addIfMissing */)
	}

	// In all other cases, AT must know the new rows before the statement runs.
	_ = w.accept("OVERRIDING", "", "VALUE")
	switch {
	case w.accept("DEFAULT", "VALUES"):
		w.st.Columns = []string{}
		w.st.Rows = [][]Value{{}}
	case w.accept("VALUES"):
		if err := w.parseValues(); err != nil {
			return err
		}
		if !w.supportsReturning {
			w.fillValueExprs(w.st)
		}
	case w.queryAt(w.at) && !w.supportsReturning && w.verbIndex == 0: // SQLite, without a leading WITH clause
		if err := w.parseInsertSelect(clauses); err != nil {
			return err
		}
	case w.queryAt(w.at):
		return Refuse("INSERT … SELECT: the new rows, or those that they meet, are not known beforehand", RemedyValues)
	default:
		return w.unexpected("VALUES")
	}
	if err := w.parseOnConflict(); err != nil {
		return err
	}
	if w.at < len(w.tokens) && !w.word(w.at, "RETURNING") {
		return w.unexpected("the end of the statement")
	}
	if err := w.parseReturning(clauses, w.supportsReturning); err != nil {
		return err
	}
	return CheckRows(w.st)
}

// parseInsertSelect parses the query of a SQLite INSERT … SELECT that updates or replaces conflicting rows.
func (w *walker) parseInsertSelect(clauses [sectionCount]span) error {
	if !clauses[sectionReturning].empty() {
		return Refuse("INSERT … SELECT with RETURNING that changes or replaces rows", "leave RETURNING out")
	}
	query := span{w.at, w.at}
	for query.to < len(w.tokens) && !w.conflictAt(query.to) {
		query.to++
	}
	repeatable, err := w.repeatable(w, query)
	if err != nil {
		return err
	}
	w.at = query.to
	w.st.Selected = &Selected{Query: w.expr(query)}
	if !repeatable {
		w.st.Selected.Once = "the clock or random values" // Once names the construct that must not run twice.
	}
	return nil
}

// queryAt reports whether a query or an opening parenthesis begins at token i.
func (w *walker) queryAt(i int) bool {
	return w.word(i, "SELECT") || w.word(i, "WITH") || w.word(i, "VALUES") || w.word(i, "TABLE") || w.punct(i, '(')
}

// updatesOnConflict reports whether an INSERT may update conflicting rows, that is, whether it has an ON CONFLICT clause that
// does not end with DO NOTHING. If it does not, RETURNING reports only inserted rows.
func (w *walker) updatesOnConflict(returning span) bool {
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

// parseOnConflict parses ON CONFLICT … DO NOTHING or ON CONFLICT … DO UPDATE SET … [WHERE …], if such a clause comes next.
func (w *walker) parseOnConflict() error {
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
		clauses, setEnd := w.findClauses(w.at)
		if err := w.parseAssignments(setEnd); err != nil {
			return err
		}
		w.at = len(w.tokens)
		if returning := clauses[sectionReturning]; returning.from > 0 {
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

// parseTargets parses a list of assignment targets, such as (a, b.field, c[1]), and returns the column names: a, b and c.
func (w *walker) parseTargets() ([]string, error) {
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
			w.skipTo(depth, ',')
		}
		if w.acceptPunct(')') {
			return columns, nil
		}
		if !w.acceptPunct(',') {
			return nil, w.unexpected(`","`)
		}
	}
}

// parseValues parses the rows of a VALUES clause into Statement.Rows.
func (w *walker) parseValues() error {
	for {
		if !w.acceptPunct('(') {
			return w.unexpected(`"("`)
		}
		var row []Value
		for {
			from := w.at
			w.skipTo(1, ',')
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

func (w *walker) parseUpdate() error {
	w.st.Kind = Update
	w.at++
	w.st.Ignores = w.accept("OR", "IGNORE")
	if w.word(w.at, "OR") && !w.accept("OR", "ABORT") {
		return Refuse("UPDATE OR "+strings.ToUpper(w.text(min(w.at+1, len(w.tokens)-1)))+", which may change other rows, or leave half of them", remedyPlainOr)
	}
	if err := w.parseTable(); err != nil {
		return err
	}
	if !w.accept("SET") {
		return w.unexpected("SET")
	}
	clauses, setEnd := w.findClauses(w.at)
	otherTables := span{setEnd, setEnd} // the tables of UPDATE … FROM
	for i := w.at; i < setEnd; i++ {
		if w.isTopLevelWord(i, "FROM") && !w.word(i-1, "DISTINCT") { // "IS DISTINCT FROM" is an operator
			otherTables = span{i + 1, setEnd}
			setEnd = i
		}
	}
	if otherTables.empty() && otherTables.from > setEnd { // FROM is present, but no table follows it
		w.at = otherTables.from
		return w.unexpected("a table")
	}
	if err := w.parseAssignments(setEnd); err != nil {
		return err
	}
	if err := w.parseRowClauses(clauses, otherTables); err != nil {
		return err
	}
	w.fillAssignedExprs()
	return nil
}

// parseAssignments parses the assignments of a SET clause, which ends before token end.
func (w *walker) parseAssignments(end int) error {
	for w.at < end {
		if err := w.parseAssignment(end); err != nil {
			return err
		}
		if w.at < end && !w.acceptPunct(',') {
			return w.unexpected(`","`)
		}
	}
	if len(w.st.Set) == 0 || w.punct(end-1, ',') {
		return w.unexpected("an assignment")
	}
	return nil
}

// parseAssignment parses "column = value" or "(a, b) = value", and stops at token end at the latest. The column may
// have subscripts or fields.
func (w *walker) parseAssignment(end int) error {
	if w.punct(w.at, '(') {
		columns, err := w.parseTargets()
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
			w.skipTo(0, '=')
		}
	}
	if w.at >= end || !w.acceptPunct('=') {
		return w.unexpected(`"="`)
	}
	return w.parseAssignedValue(end)
}

// parseAssignedValue parses the right side of an assignment into Statement.SetTo, and stops at token end at the latest.
func (w *walker) parseAssignedValue(end int) error {
	from := w.at
	for w.at < end && !w.isTopLevelPunct(w.at, ',') {
		w.at++
	}
	if w.at == from {
		return w.unexpected("a value")
	}
	value := Value{Kind: ValueExpr}
	if len(w.st.Set) == len(w.st.SetTo)+1 { // a single column is assigned, not a list
		value = w.classifyAssignedValue(w.st.Set[len(w.st.SetTo)], span{from, w.at})
		if value.Kind == ValueExpr {
			if w.assignedValues == nil {
				w.assignedValues = map[int]span{}
			}
			w.assignedValues[len(w.st.SetTo)] = span{from, w.at}
		}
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
	case length == 1, length == 3 && w.isOwnQualifier(p.from):
		value.Kind = ValueSame
	case length == 3 && strings.EqualFold(qualifier, "excluded") && w.punct(p.from+1, '.'):
		value.Kind = ValueInserted
	}
	return value
}

// isOwnQualifier reports whether token i is the name or alias of the statement's table, followed by a dot.
func (w *walker) isOwnQualifier(i int) bool {
	qualifier, ok := w.name(i)
	return ok && w.punct(i+1, '.') && (strings.EqualFold(qualifier, w.st.Table) || strings.EqualFold(qualifier, w.st.Alias))
}

func (w *walker) parseDelete() error {
	w.st.Kind = Delete
	w.at++
	if !w.accept("FROM") {
		return w.unexpected("FROM")
	}
	if err := w.parseTable(); err != nil {
		return err
	}
	clauses, firstClause := w.findClauses(w.at)
	hasUsing := w.supportsReturning && w.word(w.at, "USING") // only PostgreSQL has DELETE … USING
	if w.at != firstClause && !hasUsing {
		return w.unexpected("WHERE")
	}
	otherTables := span{firstClause, firstClause}
	if w.at != firstClause {
		otherTables.from = w.at + 1
	}
	return w.parseRowClauses(clauses, otherTables)
}

// parseRowClauses parses the clauses that select the statement's rows (WHERE, ORDER BY and LIMIT), and RETURNING.
// otherTables holds any additional tables, from UPDATE … FROM or DELETE … USING.
func (w *walker) parseRowClauses(clauses [sectionCount]span, otherTables span) error {
	for _, which := range []section{sectionWhere, sectionOrder, sectionLimit} {
		if clause := clauses[which]; clause.from > 0 && clause.empty() {
			w.at = clause.from
			return w.unexpected("an expression")
		}
	}
	repeatable, err := w.repeatable(w, clauses[sectionWhere])
	if err != nil {
		return err
	}
	if w.verbIndex > 0 || !otherTables.empty() { // The statement has a WITH clause, or further tables.
		if err := w.fillJoined(otherTables, repeatable && clauses[sectionLimit].empty()); err != nil {
			return err
		}
	}
	if w.supportsReturning && w.st.Kind == Delete {
		// RETURNING reveals whether the DELETE matched different rows than an
		// earlier query, so the WHERE clause need not be repeatable.
		w.st.Where = w.expr(clauses[sectionWhere])
	} else {
		w.fillRowClauses(w.st, clauses, repeatable)
	}
	if w.st.Kind == SelectForUpdate {
		return nil
	}
	return w.parseReturning(clauses, w.supportsReturning)
}

// fillJoined fills in Statement.Joined with the WITH clause and the additional tables, so that AT can query the
// statement's rows. The parameter repeatable is true if the WHERE clause is repeatable and there is no LIMIT.
// fillJoined refuses the statement unless all of its parts are repeatable.
func (w *walker) fillJoined(otherTables span, repeatable bool) error {
	for _, part := range []span{{0, w.verbIndex}, otherTables} {
		partRepeatable, err := w.repeatable(w, part)
		if err != nil {
			return err
		}
		repeatable = repeatable && partRepeatable
	}
	if !repeatable {
		return Refuse("an UPDATE or DELETE with further tables or a WITH clause, whose clauses may choose other rows when they run again", RemedyArgument+", or "+RemedyReadFirst)
	}
	w.st.Joined = &Joined{}
	if w.verbIndex > 0 {
		w.st.Joined.With = w.expr(span{1, w.verbIndex})
	}
	from := w.expr(w.tableSpan)
	if !otherTables.empty() {
		more := w.expr(otherTables)
		from = Expr{from.SQL + ", " + more.SQL, append(from.Params, more.Params...)}
	}
	w.st.Joined.From = from
	return nil
}

// parseReturning parses the RETURNING clause. If there is none and addIfMissing is true, it sets Statement.Head to the
// statement with RETURNING appended, so that AT can get the changed rows from the result.
func (w *walker) parseReturning(clauses [sectionCount]span, addIfMissing bool) error {
	clause := clauses[sectionReturning]
	last := len(w.tokens) - 1
	switch {
	case clause.from > 0 && clause.empty():
		w.at = clause.from
		return w.unexpected("an expression")
	case clause.from > 0 && clause.to <= last:
		w.at = clause.to
		return w.unexpected("the end of the statement")
	case addIfMissing && (w.punct(last, '.') || w.word(last, "AS") || w.word(last, "FOR")):
		// The database would read the added RETURNING as a name.
		w.at = len(w.tokens)
		return w.unexpected("a name")
	case clause.from == 0 && addIfMissing:
		w.st.Head = w.textOf(0, len(w.tokens)) + " RETURNING "
	}
	w.recordReturning(w.st, clauses)
	return nil
}

// writesInside reports whether a writing statement begins anywhere inside parentheses. That is valid only in a WITH
// clause.
func (w *walker) writesInside() bool {
	for i, t := range w.tokens {
		if t.depth > 0 && w.writeVerbAt(i) {
			return true
		}
	}
	return false
}

// writeVerbAt reports whether a statement that changes rows begins at token i.
func (w *walker) writeVerbAt(i int) bool {
	if w.word(i, "UPDATE") {
		inLockingClause := w.word(i-1, "FOR") || w.word(i-2, "NO", "KEY")
		return !inLockingClause && !w.punct(i-1, '.')
	}
	return w.word(i, "INSERT", "INTO") || w.word(i, "INSERT", "OR") || w.word(i, "REPLACE", "INTO") ||
		w.word(i, "MERGE", "INTO") || w.word(i, "DELETE", "FROM")
}
