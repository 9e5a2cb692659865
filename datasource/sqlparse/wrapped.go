package sqlparse

import (
	"errors"
	"strings"
)

// Wrapped describes a PostgreSQL statement whose changed rows no query can find beforehand, such as a MERGE or a WITH
// clause that writes.
//
// AT wraps such a statement: it runs each part as a query of a WITH clause, and adds an outer query that reads the
// changed rows from the table. All queries of one statement see the same snapshot, so the outer query returns the rows
// as they were before the change.
type Wrapped struct {
	Recursive bool
	// Queries holds the queries of the statement's WITH clause, followed by the main statement.
	Queries []Query
}

// Query is a part of a Wrapped statement.
type Query struct {
	// Name is the name and any column list of a WITH query that changes rows.
	Name string
	// Text is the SQL of a read-only query. For a WITH query, it is the whole definition, including the name.
	Text string
	// Changes describes how the query changes the rows of one table. It is nil for a
	// read-only query, and a MERGE may have several entries. Changes[0].Head is the
	// query's text, ending in a RETURNING clause to which AT can append result
	// columns.
	Changes []*Statement
	// Merges is set if the query is a MERGE.
	Merges bool
	// Results lists the names of the query's result columns, by which other queries refer to them. "*" stands for all
	// columns of its table.
	Results []string
	// Standalone is set for a DELETE. It holds the DELETE as an independent statement, with the read-only WITH queries
	// that it may use, so that AT can find its rows beforehand. It is nil if the DELETE may depend on a query that
	// writes.
	Standalone *Statement
}

const remedyResults = "list the columns behind RETURNING, and name expressions with AS"

// wrap parses a statement as a Wrapped statement, which allows forms that the dialect's rules otherwise refuse. It
// returns nil if the statement cannot be wrapped.
func wrap(rules *dialect, sql string) (*Statement, error) {
	wrappingRules := *rules
	wrappingRules.wrapped = true
	src, err := scan(&wrappingRules, sql)
	if err != nil {
		return nil, err
	}
	w := &walker{source: src}
	if !w.isOneOf(0, []string{"WITH", "INSERT", "UPDATE", "MERGE"}) {
		return nil, nil
	}
	ctes, recursive, err := w.parseWithClause()
	if err != nil {
		return nil, err
	}

	wrapped := &Wrapped{Recursive: recursive}
	for _, c := range ctes {
		q, err := w.queryOf(c.body.from, c.body.to)
		if err != nil {
			return nil, err
		}
		if q.Changes == nil {
			q.Text = w.textOf(c.whole.from, c.whole.to)
		} else {
			q.Name = w.textOf(c.name.from, c.name.to)
		}
		wrapped.Queries = append(wrapped.Queries, q)
	}
	main, err := w.queryOf(w.at, len(w.tokens))
	if err != nil {
		return nil, err
	}
	wrapped.Queries = append(wrapped.Queries, main)
	w.setStandaloneDeletes(wrapped, ctes)

	st := &Statement{Params: src.params, Calls: src.calls(), Relations: src.relations(), Wrapped: wrapped}
	st.Returns = main.Changes == nil || main.Changes[0].Returns
	for _, q := range wrapped.Queries {
		if q.Changes != nil {
			st.Kind = q.Changes[0].Kind
			st.Schema = q.Changes[0].Schema
			st.Table = q.Changes[0].Table
		}
	}
	if st.Kind == 0 {
		return nil, nil
	}
	st.Facts = src.facts(st.Kind)
	for _, q := range wrapped.Queries {
		for _, change := range q.Changes {
			change.UsesDefault = st.UsesDefault
		}
	}
	return st, nil
}

// setStandaloneDeletes sets Query.Standalone for each DELETE that does not depend on
// a write. The walker must be at the main query. A query is taken to depend on
// another query if any of its tokens is the other query's name.
func (w *walker) setStandaloneDeletes(wrapped *Wrapped, ctes []cte) {
	var usableQueries []string // the WITH queries so far that a standalone DELETE may use
	with := "WITH "
	unusable := map[string]bool{} // the names of the WITH queries that may write, or depend on a query that does
	if wrapped.Recursive {        // with RECURSIVE, a query can refer to later queries
		with += "RECURSIVE "
		for _, c := range ctes {
			name, _ := w.name(c.name.from)
			unusable[name] = true
		}
	}
	for i, q := range wrapped.Queries {
		queryName := ""
		body := span{w.at, len(w.tokens)}
		if i < len(ctes) {
			queryName, _ = w.name(ctes[i].name.from)
			body = ctes[i].body
		}
		dependsOnWrite := false
		for at := body.from; at < body.to && !dependsOnWrite; at++ {
			name, ok := w.name(at)
			dependsOnWrite = ok && name != queryName && unusable[name]
		}
		unusable[queryName] = dependsOnWrite || q.Changes != nil
		if !unusable[queryName] {
			usableQueries = append(usableQueries, q.Text)
			continue
		}
		if dependsOnWrite || !w.word(body.from, "DELETE") {
			continue
		}
		text := w.textOf(body.from, body.to)
		if len(usableQueries) > 0 {
			text = with + strings.Join(usableQueries, ", ") + " " + text
		}
		if deleteWalker, err := w.parseChange(text); err == nil {
			wrapped.Queries[i].Standalone = deleteWalker.st
		}
	}
}

// parseChange parses text as a separate statement that writes, and returns the walker that holds the result.
func (w *walker) parseChange(text string) (*walker, error) {
	src, err := scan(w.dialect, text)
	if err != nil {
		return nil, err
	}
	changeWalker := &walker{source: src, st: &Statement{}}
	return changeWalker, changeWalker.parseWith()
}

// queryOf parses the tokens [from, to) as one Query.
func (w *walker) queryOf(from, to int) (q Query, err error) {
	text := w.textOf(from, to)
	if w.proveRead(from, 0) == nil {
		return Query{Text: text}, w.checkReadOnly(from, to)
	}
	changeWalker, err := w.parseChange(text)
	if err != nil {
		return q, err
	}
	q.Changes = changeWalker.mergeActions
	q.Merges = changeWalker.mergeActions != nil
	if q.Changes == nil {
		q.Changes = []*Statement{changeWalker.st}
		if changeWalker.st.Kind != Insert {
			changeWalker.setEqualities(changeWalker.st)
		}
	}
	q.Results, err = changeWalker.resultColumnNames()
	// Only a WITH query needs named results. No other query reads the columns of the main statement.
	isWithQuery := from > 0 && w.tokens[from].depth > 0
	if err != nil && isWithQuery {
		return q, err
	}
	return q, nil
}

// checkReadOnly checks the read-only query in the tokens [from, to). If it is the
// main query, which is not in parentheses, it must neither lock rows for update nor
// create a table.
func (w *walker) checkReadOnly(from, to int) error {
	for i := from; i < to; i++ {
		if w.tokens[from].depth == 0 && w.locksAt(i) {
			return Refuse("FOR UPDATE beside a WITH clause that writes", RemedyOwnSelect)
		}
		if w.tokens[i].depth == 0 && w.word(i, "INTO") {
			return Refuse(ReasonInto+" creates a table", RemedyInto)
		}
	}
	return nil
}

// resultColumnNames returns the names of the columns in the RETURNING clause. It refuses an expression without a plain name.
func (w *walker) resultColumnNames() (names []string, err error) {
	clauses, _ := w.findClauses(0)
	clause := clauses[sectionReturning]
	for from := clause.from; from < clause.to; {
		to := from
		for to < clause.to && !w.isTopLevelPunct(to, ',') {
			to++
		}
		name, ok := w.name(to - 1)
		qualifier, _ := w.name(from)
		length := to - from
		isConstant := length == 1 && !ok && !w.punct(from, '*')
		// A star is allowed only if it stands for the columns of the statement's own table.
		coversOwnTable := length == 1 && w.st.Joined == nil || length == 3 && qualifier == w.st.Qualifier()
		isColumn := length == 1 || length == 3 && w.punct(to-2, '.')
		hasPlainName := ok && (isColumn || w.word(to-2, "AS"))
		switch {
		case isConstant:
			name = "?column?" // as PostgreSQL calls it
		case w.punct(to-1, '*') && coversOwnTable:
			name = "*"
		case !hasPlainName:
			return nil, Refuse("a query of a WITH clause whose result columns have no plain names", remedyResults)
		}
		names = append(names, name)
		from = to + 1
	}
	return names, nil
}

// conflictAt reports whether an ON CONFLICT clause begins at token i, as opposed to a join condition that starts with
// the name "conflict".
func (w *walker) conflictAt(i int) bool {
	if !w.isTopLevelWord(i, "ON", "CONFLICT") {
		return false
	}
	return w.punct(i+2, '(') || w.word(i+2, "DO") || w.word(i+2, "ON", "CONSTRAINT")
}

// parseWrappedInsert parses the rest of an INSERT in a Wrapped statement. It skips the values, because RETURNING reports the
// rows.
func (w *walker) parseWrappedInsert(clauses [sectionCount]span) error {
	for i := w.at; i < len(w.tokens); i++ {
		if w.conflictAt(i) {
			w.at = i
			if err := w.parseOnConflict(); err != nil {
				return err
			}
			break
		}
	}
	return w.parseReturning(clauses, true /* addIfMissing */)
}

// parseMerge parses a MERGE into w.mergeActions. It refuses the statement unless it is being parsed by wrap.
func (w *walker) parseMerge() error {
	if !w.wrapped {
		return Refuse("MERGE changes rows whose values are not known beforehand", RemedyPlain)
	}
	w.at++
	w.st.Kind = Update // Any kind but Insert makes parseTable accept an alias without AS.
	if !w.accept("INTO") {
		return w.unexpected("INTO")
	}
	if err := w.parseTable(); err != nil {
		return err
	}
	if w.writesInside() {
		return Refuse("a WITH clause that writes", RemedyReadFirst)
	}

	// Find where each WHEN clause begins, and where the last one ends.
	var whenStarts []int
	end := len(w.tokens)
	for i := w.at; i < len(w.tokens); i++ {
		switch {
		case w.tokens[i].depth > 0:
		case w.word(i, "WHEN", "MATCHED"), w.word(i, "WHEN", "NOT", "MATCHED"):
			whenStarts = append(whenStarts, i)
		case w.word(i, "RETURNING") && len(whenStarts) > 0:
			end = min(end, i)
		}
	}

	// Parse the action of each WHEN clause.
	for n, i := range whenStarts {
		next := end
		if n+1 < len(whenStarts) {
			next = whenStarts[n+1]
		}
		w.at = i
		for w.at < next && !(w.isTopLevelWord(w.at, "THEN") && w.mergeVerbAt(w.at+1)) {
			w.at++
		}
		w.at++
		action := walker{
			source:    w.source,
			at:        w.at + 2, // after UPDATE SET, the only action that is parsed further
			tableSpan: w.tableSpan,
			st:        &Statement{Schema: w.st.Schema, Table: w.st.Table, Alias: w.st.Alias},
		}
		switch {
		case w.word(w.at, "DO", "NOTHING"):
			continue
		case w.word(w.at, "INSERT"):
			action.st.Kind = Insert
		case w.word(w.at, "DELETE"):
			action.st.Kind = Delete
		case w.word(w.at, "UPDATE", "SET"):
			action.st.Kind = Update
			if err := action.parseAssignments(next); err != nil {
				return err
			}
		default:
			return w.unexpected("UPDATE SET, INSERT, DELETE or DO NOTHING")
		}
		w.mergeActions = append(w.mergeActions, action.st)
	}
	if len(w.mergeActions) == 0 {
		return Refuse("a MERGE that does nothing", "leave it out")
	}

	clauses, _ := w.findClauses(w.at)
	if err := w.parseReturning(clauses, true /* addIfMissing */); err != nil {
		return err
	}
	w.mergeActions[0].Head = w.st.Head
	w.mergeActions[0].Returns = w.st.Returns
	return nil
}

func (w *walker) mergeVerbAt(i int) bool {
	return w.word(i, "UPDATE", "SET") || w.word(i, "INSERT") || w.word(i, "DELETE") || w.word(i, "DO", "NOTHING")
}

// wrapRefused tries to parse a refused statement as a Wrapped statement, if the dialect allows that. If wrap refuses it
// too, wrapRefused returns the second refusal, which is more specific.
func wrapRefused(rules *dialect, sql string, refusal error) (*Statement, error) {
	if !rules.supportsReturning || !errors.Is(refusal, ErrUnsupported) {
		return nil, refusal
	}
	st, err := wrap(rules, sql)
	var refused *Unsupported
	switch {
	case errors.As(err, &refused):
		return nil, err
	case st == nil || err != nil:
		return nil, refusal
	}
	return st, nil
}
