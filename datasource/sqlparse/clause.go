package sqlparse

import (
	"strconv"
	"strings"
)

// This file locates the clauses of a statement, and copies their SQL. AT builds its
// image queries from them: the SELECTs with which it reads the rows that a statement
// will change. For "UPDATE t SET n = 0 WHERE id = ?", the image query is "SELECT …
// FROM t WHERE id = ? FOR UPDATE".
//
// A source is the statement as a list of tokens. A token's depth is the number of
// parentheses around it, so "top-level" means depth 0.

// section identifies a kind of clause, such as WHERE or LIMIT.
type section uint8

const (
	sectionWhere section = iota
	sectionOrder
	sectionLimit
	sectionLock // FOR UPDATE, FOR SHARE, LOCK IN SHARE MODE
	sectionGroup
	sectionReturning
	sectionInto
	sectionOther // HAVING, WINDOW and others, which matter only because they end the previous clause
	sectionCount
)

// span is the range of token indexes [from, to). An absent clause has an empty span.
type span struct{ from, to int }

func (p span) empty() bool { return p.from >= p.to }

// findClauses finds the top-level clauses at or after token from. A clause's span excludes its keywords, except for the
// locking clause, which is kept whole. firstClause is the index at which the first clause begins, or the number of
// tokens if there is no clause.
func (s *source) findClauses(from int) (clauses [sectionCount]span, firstClause int) {
	firstClause = len(s.tokens)
	current := sectionCount // no clause has begun yet
	for i := from; i < len(s.tokens); i++ {
		which, width := s.sectionAt(i)
		if width == 0 {
			continue
		}
		if current == sectionCount {
			firstClause = i
		} else {
			clauses[current].to = i
		}
		current = which
		clauses[which] = span{i + width, len(s.tokens)}
		if which == sectionLock {
			clauses[which].from = i
		}
		i += width - 1
	}
	return clauses, firstClause
}

// sectionAt returns the kind of clause that begins at token i, and the number of its keywords. That number is 0 if no
// clause begins there.
func (s *source) sectionAt(i int) (section, int) {
	if i >= len(s.tokens) || s.tokens[i].kind != tokenWord || s.tokens[i].depth != 0 {
		return 0, 0
	}
	if s.isQualifiedOrVariable(i) || s.word(i-1, "AS") || s.word(i-1, "FOR") {
		return 0, 0 // A column may be named like a keyword, and USE INDEX FOR ORDER BY does not begin a clause.
	}
	for _, o := range s.clauseStarts[strings.ToUpper(s.text(i))] {
		if s.word(i+1, o.words...) {
			return o.section, 1 + len(o.words)
		}
	}
	return 0, 0
}

// expr returns the SQL of a span. It is unchanged, except that PostgreSQL's
// placeholders are renumbered (see renumber), and all other placeholders become "?".
func (s *source) expr(p span) Expr { return s.exprWith(p, nil) }

// exprWith is like expr, but inserts added[i] before token i.
func (s *source) exprWith(p span, added map[int]string) Expr {
	if p.empty() {
		return Expr{}
	}
	var e Expr
	var b strings.Builder
	copiedTo := s.tokens[p.from].start // the text before this offset has been handled
	for i := p.from; i < p.to; i++ {
		t := s.tokens[i]
		if text := added[i]; text != "" {
			b.WriteString(s.sql[copiedTo:t.start] + text)
			copiedTo = t.start
		}
		if t.kind != tokenParam {
			continue
		}
		b.WriteString(s.sql[copiedTo:t.start])
		copiedTo = t.end
		if !s.numberedPlaceholders {
			b.WriteByte('?')
			e.Params = append(e.Params, t.param)
			continue
		}
		n, isNew := s.renumber(t.param)
		b.WriteString("$" + strconv.Itoa(n))
		if isNew {
			e.Params = append(e.Params, t.param)
		}
	}
	b.WriteString(s.sql[copiedTo:s.tokens[p.to-1].end])
	e.SQL = b.String()
	return e
}

// fillValueExprs fills in the SQL and the position of each value in st.Rows that is
// a ValueExpr, that is, an expression whose value is not known before the statement
// runs.
func (s *source) fillValueExprs(st *Statement) {
	s.eachValue(st, func(row, column int, p span) {
		if v := &st.Rows[row][column]; v.Kind == ValueExpr {
			v.Expr = s.withLockingSubqueries(p)
			v.From = s.tokens[p.from].start
			v.To = s.tokens[p.to-1].end
			st.Text = s.sql
		}
	})
}

// eachValue calls visit with the span of each value of an INSERT. It returns the span of the VALUES or SET clause,
// including the keyword, or an empty span if it cannot locate all values.
func (s *source) eachValue(st *Statement, visit func(row, column int, p span)) span {
	i := 0
	for i < len(s.tokens) && !s.valuesClauseAt(i) {
		i++
	}
	// depth is the depth of the values: 1 inside the rows of VALUES, and 0 in MySQL's INSERT … SET column = value, ….
	depth := 1
	if set := s.indexOfTopLevelWord(0, "SET"); set >= 0 && set < i {
		i = set
		depth = 0
	}

	keyword := i
	for r, row := range st.Rows {
		i += 1 + depth // skip VALUES or the comma, and the opening parenthesis
		if len(row) == 0 {
			i++ // Skip the closing parenthesis of an empty row, "()".
		}
		for j := range row {
			// In a SET clause, skip "column =".
			for depth == 0 && i < len(s.tokens) && !s.punct(i-1, '=') {
				i++
			}
			from := i
			for ; i < len(s.tokens) && s.tokens[i].depth >= depth; i++ {
				if s.tokens[i].depth == depth && s.endsValue(i) {
					break
				}
			}
			rowIsUnclosed := i == len(s.tokens) && depth > 0
			if i == from || rowIsUnclosed {
				return span{}
			}
			visit(r, j, span{from, i})
			i++ // Skip the token that has ended the value.
		}
	}
	// i is now past the token that ended the last value. That token belongs to the
	// clause only if it is a closing parenthesis (depth 1).
	return span{keyword, min(i+depth-1, len(s.tokens))}
}

// valuesClauseAt reports whether the VALUES clause of an INSERT begins at token i. MySQL also allows the spelling
// VALUE.
func (s *source) valuesClauseAt(i int) bool {
	return (s.isTopLevelWord(i, "VALUES") || s.isTopLevelWord(i, "VALUE")) && s.punct(i+1, '(')
}

func (s *source) endsValue(i int) bool {
	return s.punct(i, ',') || s.word(i, "ON", "DUPLICATE") || s.word(i, "AS") || s.word(i, "RETURNING")
}

// openFirstQuery and closeFirstQuery are the parentheses that withLockingSubqueries puts around the first query of a UNION.
//
// In a UNION, MySQL 8 and MariaDB accept a locking clause only inside parentheses. MySQL 5.7 accepts it without them,
// but rejects a subquery that begins with a parenthesis. So these parentheses are inside version comments, which 5.7
// skips.
const (
	openFirstQuery  = "/*!80000 ( */ /*M! ( */ "
	closeFirstQuery = " /*!80000 ) */ /*M! ) */ "
)

// nestingLevel holds the state of withLockingSubqueries for one open parenthesis.
type nestingLevel struct {
	// needsLock is set if the current query in the parenthesis still needs a locking clause.
	needsLock bool
	// afterSetOperator is set after UNION, EXCEPT or INTERSECT. The current query is then the last operand so far.
	afterSetOperator bool
	// first is the index of the first token of the first query.
	first int
}

// suffix returns the text to append to the current query: the locking clause if it needs one, and the closing parenthesis
// if it is a later operand of a UNION.
func (l nestingLevel) suffix() string {
	switch {
	case !l.needsLock:
		return ""
	case l.afterSetOperator:
		return " LOCK IN SHARE MODE) "
	}
	return " LOCK IN SHARE MODE"
}

// withLockingSubqueries returns the SQL of a span, rewritten so that its subqueries see the same rows in a SELECT as they would in
// a write.
//
// On MySQL, the subqueries of a write read the current rows and lock them. In a SELECT … FOR UPDATE, such as AT's image
// query, they would read the transaction's snapshot instead. So withLockingSubqueries adds LOCK IN SHARE MODE to each subquery that
// has no locking clause. For other databases, it is the same as expr.
func (s *source) withLockingSubqueries(p span) Expr {
	if !s.subqueriesReadSnapshot {
		return s.expr(p)
	}
	return s.withLockingQueries(p, false /* isQuery */)
}

// withLockingQueries implements withLockingSubqueries for MySQL. If isQuery is true, the span is a query and gets locking
// clauses too.
func (s *source) withLockingQueries(p span, isQuery bool) Expr {
	added := map[int]string{}
	levels := []nestingLevel{{}} // one level for the span itself, and one for each open parenthesis
	for i := p.from; i < p.to; i++ {
		current := &levels[len(levels)-1]
		switch {
		case s.punct(i, '('):
			levels = append(levels, nestingLevel{})
		case s.punct(i, ')') && len(levels) > 1:
			added[i] = current.suffix()
			levels = levels[:len(levels)-1]
		case len(levels) == 1 && !isQuery: // The token is not inside a subquery.
		case s.beginsTableQuery(i) && !current.afterSetOperator: // It may follow a WITH clause.
			current.needsLock = true
			current.first = i
		case s.word(i, "LOCK", "IN"), s.word(i, "FOR", "UPDATE"), s.word(i, "FOR", "SHARE"):
			current.needsLock = false
		case s.word(i, "UNION"), s.word(i, "EXCEPT"), s.word(i, "INTERSECT"):
			added[i] = current.suffix()
			if current.needsLock && !current.afterSetOperator {
				added[current.first] = openFirstQuery + added[current.first]
				added[i] += closeFirstQuery
			}
			next := i + 1
			if s.word(next, "ALL") || s.word(next, "DISTINCT") {
				next++
			}
			current.afterSetOperator = true
			current.needsLock = s.beginsTableQuery(next)
			if current.needsLock {
				added[next] = "("
			}
		case current.afterSetOperator && (s.word(i, "ORDER", "BY") || s.word(i, "LIMIT")): // these clauses apply to the whole UNION
			added[i] = current.suffix()
			current.needsLock = false
		}
	}
	e := s.exprWith(p, added)
	e.SQL += levels[0].suffix()
	return e
}

// beginsTableQuery reports whether a query that may read tables begins at token i.
func (s *source) beginsTableQuery(i int) bool {
	return (s.word(i, "SELECT") || s.word(i, "TABLE")) && !s.isQualifiedOrVariable(i)
}

// fillRowClauses fills in the clauses that select the statement's rows: Where, OrderBy and Limit. The parameter
// repeatable is true if the WHERE clause selects the same rows when it runs again.
//
// A separate image query could find different rows if repeatable is false, or if there is a LIMIT, under which rows can
// tie. A SELECT is then split into Head and Tail, so that AT can add the key columns to the query itself. A write is split
// into Before and After, so that AT can replace these clauses with the keys that the image query has found.
func (s *source) fillRowClauses(st *Statement, clauses [sectionCount]span, repeatable bool) {
	st.Where = s.withLockingSubqueries(clauses[sectionWhere])
	limited := !clauses[sectionLimit].empty()
	if limited || st.Kind != SelectForUpdate {
		// The ORDER BY of a SELECT may name result columns, which an image query lacks.
		st.OrderBy = s.expr(clauses[sectionOrder])
	}
	st.Limit = s.expr(clauses[sectionLimit])
	if st.Kind == SelectForUpdate {
		if !repeatable || limited {
			s.splitBeforeFrom(st, clauses)
		}
		return
	}
	st.Unrepeatable = !repeatable || limited
	if s.numberedPlaceholders {
		return
	}
	end := len(s.tokens)
	after := span{}
	if returning := clauses[sectionReturning]; returning.from > 0 {
		end = returning.from - 1
		after = span{returning.from - 1, returning.to}
	}
	for _, which := range []section{sectionWhere, sectionOrder, sectionLimit} {
		if clause := clauses[which]; !clause.empty() {
			end = min(end, clause.from-s.keywordCount(which))
		}
	}
	st.Before = s.expr(span{0, end})
	st.After = s.expr(after)
}

// keywordCount returns the number of keywords that begin a WHERE, ORDER BY or LIMIT clause.
func (s *source) keywordCount(which section) int {
	if which == sectionOrder {
		return 2
	}
	return 1
}

// splitBeforeFrom splits a SELECT into Head and Tail just before FROM, so that result columns can be added there.
func (s *source) splitBeforeFrom(st *Statement, clauses [sectionCount]span) {
	end := len(s.tokens)
	if lock := clauses[sectionLock]; s.lacksForUpdate && !lock.empty() { // SQLite does not know FOR UPDATE, so leave it out.
		end = lock.from
	}
	if from := s.indexOfFrom(); from > 0 {
		st.Head = s.textOf(0, from) + ", "
		st.Tail = " " + s.textOf(from, end)
		st.Returns = true
	}
}

// indexOfFrom returns the index of the top-level FROM, or -1 if there is none.
func (s *source) indexOfFrom() int {
	for i := range s.tokens {
		if !s.isTopLevelWord(i, "FROM") {
			continue
		}
		// The word may also belong to the operator IS DISTINCT FROM, or be an alias or a qualified name.
		if !s.word(i-1, "DISTINCT") && !s.word(i-1, "AS") && !s.punct(i-1, '.') {
			return i
		}
	}
	return -1
}

// recordReturning sets st.Returns if the statement has a RETURNING clause. For an INSERT, and for any write on PostgreSQL, it
// also sets st.Head, so that result columns can be appended.
func (s *source) recordReturning(st *Statement, clauses [sectionCount]span) {
	if clauses[sectionReturning].empty() {
		return
	}
	st.Returns = true
	if st.Kind == Insert || s.supportsReturning { // supportsReturning is set only for PostgreSQL.
		st.Head = s.textOf(0, len(s.tokens)) + ", "
	}
}

// renumber returns the number that a PostgreSQL placeholder gets in a query that is built from the statement's clauses,
// and reports whether this is its first use. The n-th distinct placeholder becomes $n. The numbers must have no gaps,
// because PostgreSQL needs to infer the type of every parameter up to the highest number.
func (s *source) renumber(param int) (n int, isNew bool) {
	if n, known := s.renumbered[param]; known {
		return n, false
	}
	if s.renumbered == nil {
		s.renumbered = map[int]int{}
	}
	n = len(s.renumbered) + 1
	s.renumbered[param] = n
	return n, true
}
