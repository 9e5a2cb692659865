package sqlparse

import (
	"slices"
	"strings"
)

// This file parses the queries of PostgreSQL and SQLite. A plain query gets the kind
// Read. For a SELECT … FOR UPDATE, AT checks the global locks of the locked rows, so
// it must find their tables and primary keys. It either adds the key columns to the
// query itself, between Statement.Head and Statement.Tail, or runs a separate query
// with the same clauses.
//
// A walker is a cursor over the statement's tokens, and fills in the Statement w.st.
// A span is a range of token indexes, and a token's depth is the number of
// parentheses around it.

// parseQuery parses a statement that begins with SELECT, VALUES, TABLE or WITH, and that must not write.
func (w *walker) parseQuery() error {
	w.st.Kind = Read
	clauses, _ := w.findClauses(0)
	lock := clauses[sectionLock]
	if err := w.proveRead(0, 0 /* depth */); err != nil { // Check that neither the statement nor its WITH queries write.
		return err
	}
	for i, t := range w.tokens {
		if t.depth > 0 && w.createsTableAt(i) {
			return Refuse(ReasonInto+" creates a table", RemedyInto)
		}
		if t.depth > 0 && w.locksAt(i) {
			return Refuse("FOR UPDATE in a subquery", RemedyOwnSelect)
		}
		if which, width := w.sectionAt(i); width > 0 && which == sectionLock && i != lock.from {
			return Refuse("several locking clauses", "lock each table's rows with a SELECT of its own")
		}
	}
	switch {
	case !clauses[sectionInto].empty():
		return Refuse(ReasonInto+" creates a table", RemedyInto)
	case lock.empty() || !w.locksAt(lock.from): // no locking clause, or only FOR SHARE
		return nil
	case !w.word(0, "SELECT") && !w.word(0, "WITH"):
		return Refuse("FOR UPDATE of a query that is no plain SELECT", remedySelect)
	}
	return w.parseSelectForUpdate(clauses)
}

// createsTableAt reports whether token i is the INTO of a query that creates a permanent table.
func (w *walker) createsTableAt(i int) bool {
	temporary := w.word(i+1, "TEMP") || w.word(i+1, "TEMPORARY") || w.word(i+2, "TEMP") || w.word(i+2, "TEMPORARY")
	return w.word(i, "INTO") && !w.word(i-1, "AS") && !w.punct(i-1, '.') && !temporary
}

// locksAt reports whether a clause that locks rows for writing begins at token i.
func (w *walker) locksAt(i int) bool {
	return w.word(i, "FOR", "UPDATE") || w.word(i, "FOR", "NO", "KEY", "UPDATE")
}

// parseSelectForUpdate parses a SELECT whose top-level locking clause locks rows for writing. If the SELECT locks no
// table's rows, it gets the kind Read.
func (w *walker) parseSelectForUpdate(clauses [sectionCount]span) error {
	w.st.Kind = SelectForUpdate
	lock := clauses[sectionLock]
	from := w.indexOfFrom()
	w.st.ForUpdateSuffix = w.expr(lock).SQL
	if w.lacksForUpdate {
		if err := w.removeLockingClause(lock); err != nil {
			return err
		}
	}
	if from < 0 {
		w.st.Kind = Read // SELECT 1 FOR UPDATE locks nothing
		return nil
	}
	for i, t := range w.tokens {
		if t.depth == 0 && (w.word(i, "UNION") || w.word(i, "EXCEPT") || w.word(i, "INTERSECT")) {
			return Refuse("FOR UPDATE in a UNION", "lock each table's rows with a SELECT of its own")
		}
	}
	if w.word(from-1, "SELECT") {
		return Refuse("a SELECT … FOR UPDATE without columns", "select the primary key")
	}

	w.at = from + 1
	if w.at == lock.from {
		return w.unexpected("a table")
	}
	tables, single, err := w.parseLockedTables(lock)
	if err != nil {
		return err
	}
	if len(tables) == 0 {
		w.st.Kind = Read
		return nil
	}
	w.st.Schema = tables[0].Schema
	w.st.Table = tables[0].Table
	if single {
		w.st.Alias = tables[0].Alias
	} else {
		w.st.Joined = &Joined{Tables: tables}
	}

	if w.supportsReturning || !single { // On PostgreSQL, or with several tables, the query itself will return the keys.
		w.splitBeforeFrom(w.st, clauses)
	} else if err := w.parseRowClauses(clauses, span{}); err != nil {
		return err
	}
	// On SQLite, key columns cannot be added to a query that groups rows.
	if !w.supportsReturning && w.st.Head != "" && w.groupsRows(clauses, from) {
		return Refuse(ReasonGroups, RemedyLockFirst)
	}
	return nil
}

// parseLockedTables parses a FROM clause, and returns the tables whose rows the locking clause lock applies to. Queries of the
// WITH clause and function calls are not tables. single is true if the FROM clause consists of exactly one table, and
// there is no WITH clause.
func (w *walker) parseLockedTables(lock span) (tables []*Statement, single bool, err error) {
	_, end := w.findClauses(w.at)
	lockedNames := w.lockedTableNames(lock)
	items := 0
	for ; w.at < end; w.at++ {
		items++
		w.accept("LATERAL")
		name, _ := w.name(w.at)
		switch {
		// Without OF, the lock would apply to the rows of a subquery too, which AT
		// cannot find. A join in parentheses is refused in any case.
		case w.punct(w.at, '(') && (len(lockedNames) == 0 || !w.queryAt(w.at+1)):
			return nil, false, Refuse("a derived table", "name the table itself, or the locked tables with FOR UPDATE OF")
		case w.punct(w.at, '('), w.punct(w.at+1, '('), slices.Contains(w.cteNames, name):
			// A subquery, a function call or a query of the WITH clause is not a table.
		default:
			tableWalker := walker{source: w.source, st: &Statement{Kind: SelectForUpdate}, at: w.at}
			if err := tableWalker.parseTable(); err != nil {
				return nil, false, err
			}
			w.at = tableWalker.at
			w.tableSpan = tableWalker.tableSpan
			if len(lockedNames) == 0 || slices.Contains(lockedNames, tableWalker.st.Qualifier()) {
				tables = append(tables, tableWalker.st)
			}
		}
		for w.at < end && !w.isTopLevelPunct(w.at, ',') && !w.isTopLevelWord(w.at, "JOIN") {
			w.at++
		}
	}
	if len(lockedNames) > 0 && len(lockedNames) != len(tables) {
		return nil, false, Refuse("FOR UPDATE OF a name that is not a table", "name the table itself")
	}
	return tables, items == 1 && len(tables) == 1 && len(w.cteNames) == 0, nil
}

// lockedTableNames returns the names that follow FOR UPDATE OF in a locking clause.
func (w *walker) lockedTableNames(lock span) (names []string) {
	for i := lock.from; i < lock.to; i++ {
		beginsList := len(names) == 0 && w.word(i, "OF")
		continuesList := len(names) > 0 && w.punct(i, ',')
		if beginsList || continuesList {
			name, _ := w.name(i + 1)
			names = append(names, name)
		}
	}
	return names
}

// removeLockingClause sets Statement.Rewritten to the query without its locking clause, for SQLite, which has no FOR UPDATE.
func (w *walker) removeLockingClause(lock span) error {
	w.at = lock.from + 2 // after FOR UPDATE
	_ = w.accept("NOWAIT") || w.accept("SKIP", "LOCKED")
	if w.at < lock.to {
		return w.unexpected("the end of the statement")
	}
	w.st.Rewritten = w.sql[:w.tokens[lock.from-1].end]
	return nil
}

// groupsRows reports whether a SELECT combines rows, by GROUP BY, DISTINCT or an aggregate in its select list. from is the
// index of its FROM.
func (w *walker) groupsRows(clauses [sectionCount]span, from int) bool {
	if !clauses[sectionGroup].empty() {
		return true
	}
	for i := range from {
		callsAggregate := aggregates[strings.ToLower(w.text(i))] && w.punct(i+1, '(')
		if callsAggregate || w.isTopLevelWord(i, "SELECT", "DISTINCT") {
			return true
		}
	}
	return false
}

// aggregates is the set of SQLite's aggregate functions.
var aggregates = map[string]bool{
	"avg": true, "count": true, "group_concat": true, "string_agg": true, "max": true, "min": true,
	"sum": true, "total": true, "json_group_array": true, "json_group_object": true,
}
