package sqlparse

import "strings"

// cte is a common table expression: one query of a WITH clause.
type cte struct {
	// name covers the name and any column list, and body the query inside the parentheses. whole covers the entire
	// definition, including SEARCH and CYCLE.
	name, body, whole span
}

// parseWithClause parses a WITH clause if one comes next, and stops at the statement after it.
func (w *walker) parseWithClause() (ctes []cte, recursive bool, err error) {
	if !w.accept("WITH") {
		return nil, false, nil
	}
	// RECURSIVE is not reserved, so a query may have that name.
	recursive = !w.word(w.at+1, "AS") && !w.punct(w.at+1, '(') && w.accept("RECURSIVE")
	for more := true; more; more = w.acceptPunct(',') {
		begin := w.at
		w.at++            // the query's name
		w.parenthesized() // the optional column list
		c := cte{name: span{begin, w.at}}
		if !w.accept("AS") {
			return nil, false, w.unexpected("AS")
		}
		_ = w.accept("MATERIALIZED") || w.accept("NOT", "MATERIALIZED")
		c.body = w.parenthesized()
		if c.body.empty() {
			return nil, false, w.unexpected("a query in parentheses")
		}
		// Skip PostgreSQL's SEARCH and CYCLE clauses. An empty keyword matches any token.
		if w.accept("SEARCH", "", "FIRST", "BY", "") {
			for w.acceptPunct(',') {
				w.at++
			}
			w.accept("SET", "")
		}
		if w.accept("CYCLE") {
			for w.at < len(w.tokens) && !w.accept("USING", "") {
				w.at++
			}
		}
		c.whole = span{begin, w.at}
		ctes = append(ctes, c)
	}
	if w.at >= len(w.tokens) {
		return nil, false, w.unexpected("a statement")
	}
	return ctes, recursive, nil
}

// parenthesized consumes a pair of parentheses if one comes next, and returns the span between them.
func (w *walker) parenthesized() span {
	if !w.acceptPunct('(') {
		return span{}
	}
	inside := span{w.at, w.at}
	depth := w.tokens[w.at-1].depth
	for inside.to < len(w.tokens) && w.tokens[inside.to].depth > depth {
		inside.to++
	}
	w.at = inside.to + 1
	return inside
}

// maxWithDepth limits the nesting of WITH clauses, because each level makes another pass over the tokens inside it.
const maxWithDepth = 1000

// proveRead returns nil only if the statement at token i and all queries of its WITH
// clauses are recognized as reads. Other subqueries need no check, because no
// database allows them to write. depth is the number of enclosing WITH clauses.
func (s *source) proveRead(i, depth int) error {
	if depth > maxWithDepth {
		return Refuse("WITH clauses nested more than 1,000 deep", "list the queries in one clause")
	}
	w := walker{source: s, at: i}
	w.skipOpeningParentheses()
	ctes, _, err := w.parseWithClause()
	switch {
	case err != nil:
		return err
	case ctes != nil:
		if err := s.proveReads(ctes, depth+1); err != nil {
			return err
		}
		return s.proveRead(w.at, depth+1)
	case w.queryAt(w.at):
		return nil
	case w.changeNext():
		return Refuse("a WITH clause that writes", RemedyReadFirst)
	case w.at < len(w.tokens) && w.statements[strings.ToUpper(w.text(w.at))] != nil:
		return Refuse("this kind of statement behind a WITH clause", RemedyOutside)
	}
	return w.unexpected("a query")
}

func (s *source) proveReads(ctes []cte, depth int) error {
	for _, c := range ctes {
		if err := s.proveRead(c.body.from, depth); err != nil {
			return err
		}
	}
	return nil
}

// changeNext reports whether a statement that changes rows comes next.
func (w *walker) changeNext() bool {
	return w.word(w.at, "INSERT") || w.word(w.at, "UPDATE") || w.word(w.at, "DELETE") || w.word(w.at, "REPLACE") || w.word(w.at, "MERGE")
}

// parseWith parses a statement with an optional WITH clause. It refuses a WITH clause that writes.
func (w *walker) parseWith() error {
	ctes, _, err := w.parseWithClause()
	if err != nil {
		return err
	}
	for _, c := range ctes {
		name, _ := w.name(c.name.from)
		w.cteNames = append(w.cteNames, name)
	}
	parseStatement := w.statements[strings.ToUpper(w.text(w.at))]
	if parseStatement == nil || !w.changeNext() {
		return w.parseQuery()
	}
	if err := w.proveReads(ctes, 0); err != nil {
		return err
	}
	w.verbIndex = w.at
	return parseStatement(w)
}
