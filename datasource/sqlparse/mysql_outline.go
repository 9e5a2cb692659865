package sqlparse

import "strings"

// This file writes the outline of a MySQL statement that the Grammar's parser has rejected. The servers know more
// expressions and table expressions than that parser. AT only copies these as text, so it need not understand them.
//
// The outline keeps the statement's clauses and tables. It replaces each unknown expression by a stand-in with the same
// calls, subqueries and assignments to variables:
//
//	UPDATE job SET due = due + INTERVAL (tries * delay()) SECOND WHERE id = ?
//	UPDATE job SET due = COALESCE(0, `INTERVAL`(0), `delay`()) WHERE id = ?
//
// The outline is only parsed, and never sent. The server checks the syntax of the replaced expressions.

// maxOutlineDepth limits the nesting of parentheses, because each level makes another pass over the tokens inside it.
const maxOutlineDepth = 256

var (
	selectOptions = strings.Fields(`ALL DISTINCT DISTINCTROW HIGH_PRIORITY STRAIGHT_JOIN SQL_SMALL_RESULT SQL_BIG_RESULT
		SQL_BUFFER_RESULT SQL_CACHE SQL_NO_CACHE SQL_CALC_FOUND_ROWS`)
	// clockWords are the functions that can be called without parentheses, and whose results vary.
	clockWords = strings.Fields("CURRENT_TIMESTAMP CURRENT_DATE CURRENT_TIME LOCALTIME LOCALTIMESTAMP UTC_TIMESTAMP UTC_DATE UTC_TIME")
)

// Outline is like Text, but replaces the expressions and table expressions that the parser does not know. parses reports
// whether the parser accepts a statement. A RETURNING clause becomes the separate query returning, which may be empty.
func (s *Source) Outline(parses func(sql string) bool) (statement, returning string) {
	whole := span{0, len(s.src.tokens)}
	if s.src.hasOpenParenthesis() {
		return s.Text(), ""
	}
	if clause := s.clauses[sectionReturning]; !clause.empty() && !s.IsSelect() {
		o := &outliner{parserText: s.newText(), parses: parses}
		o.write("SELECT")
		o.copy(span{o.expressions(clause.from, whole.to), whole.to})
		returning = o.b.String()
		whole.to = clause.from - 1
	}
	o := &outliner{parserText: s.newText(), parses: parses}
	o.statement(whole)
	s.paramAt = o.paramAt
	return o.b.String(), returning
}

// outliner writes an outline. A method with the parameters i and end writes the construct that begins at token i. It
// stops at token end at the latest, and returns the index of the first token after the construct.
type outliner struct {
	*parserText
	parses func(sql string) bool
}

// statement writes a whole statement, or a query without its parentheses.
func (o *outliner) statement(p span) {
	inQuery := false // whether a SELECT, VALUES or TABLE has begun
	for i := p.from; i < p.to; {
		beginsTerm := o.tokens[i].depth > 0 && (i == p.from || o.isOneOf(i-1, []string{"UNION", "EXCEPT", "INTERSECT", "ALL", "DISTINCT"}))
		lock, afterLock := o.lockAt(i)
		switch {
		case o.punct(i, '('):
			i = o.parentheses(i, o.statement) // a query, or a list of names
		case o.isQualifiedOrVariable(i):
			i = o.copyToken(i)
		case afterLock > i:
			i = o.lock(lock, span{i, afterLock})
		case o.word(i, "SELECT"):
			inQuery = true
			for i = o.copyToken(i); o.isOneOf(i, selectOptions); {
				i = o.copyToken(i)
			}
			i = o.expressions(i, p.to)
		case beginsTerm && o.word(i, "TABLE"):
			inQuery = true
			o.write("SELECT * FROM")
			i = o.tables(i+1, p.to)
		case beginsTerm && o.word(i, "VALUES"):
			inQuery = true
			o.write("SELECT")
			i = o.standInUntil(i+1, p.to, o.endsClause)
		case o.valuesClauseAt(i):
			i = o.rows(o.copyToken(i), p.to)
		case o.word(i, "SET"), o.word(i-1, "KEY", "UPDATE"):
			i = o.assignments(o.copyToken(i), p.to)
		case o.word(i, "FROM"), o.word(i, "UPDATE"):
			i = o.tables(o.copyToken(i), p.to)
		case o.word(i, "WHERE"), o.word(i, "HAVING"), o.word(i, "BY"), i == 0 && o.word(i, "DO"):
			i = o.expressions(o.copyToken(i), p.to)
		case o.word(i, "CYCLE") && o.punct(i-1, ')'): // MariaDB's CYCLE a, b RESTRICT after a recursive query
			i = min(o.find(i, p.to, func(i int) bool { return o.word(i, "RESTRICT") })+1, p.to)
		case inQuery && o.beginsLimit(i):
			o.write("LIMIT 1")
			for i < p.to && (o.beginsLimit(i) || !o.endsClause(i) && !o.punct(i, '(')) {
				i++
			}
		default:
			i = o.copyToken(i)
		}
	}
}

// parentheses writes the parentheses that open at token i, and calls inside for their contents.
func (o *outliner) parentheses(i int, inside func(span)) int {
	contents := o.contents(i)
	o.copyToken(i)
	if o.tokens[i].depth < maxOutlineDepth {
		inside(contents)
	} else {
		o.copy(contents)
	}
	return o.copyToken(contents.to)
}

// lock writes a locking clause without the options that do not matter to the Grammar.
func (o *outliner) lock(lock Lock, clause span) int {
	switch {
	case lock.Strength == ForShare:
		o.write("LOCK IN SHARE MODE")
	case o.word(clause.to-2, "WAIT"):
		o.copy(span{clause.from, clause.to - 2})
	default:
		o.copy(clause)
	}
	return clause.to
}

// rows writes the rows of an INSERT.
func (o *outliner) rows(i, end int) int {
	for i < end && o.punct(i, '(') {
		i = o.parentheses(i, func(row span) { o.copy(span{o.expressions(row.from, row.to), row.to}) })
		if !o.punct(i, ',') {
			break
		}
		i = o.copyToken(i)
	}
	return i
}

// assignments writes a list such as "a = 1, b = 2".
func (o *outliner) assignments(i, end int) int {
	for {
		equals := o.find(i, end, func(i int) bool { return o.punct(i, '=') || o.endsListItem(i) })
		if !o.punct(equals, '=') {
			return i
		}
		o.copy(span{i, equals + 1})
		i = o.expression(equals+1, end, o.endsListItem)
		if i == end || !o.punct(i, ',') {
			return i
		}
		i = o.copyToken(i)
	}
}

// expressions writes a list of expressions, each of which may have an alias or a direction.
func (o *outliner) expressions(i, end int) int {
	for {
		i = o.expression(i, end, o.endsListItem)
		if i == end || !o.punct(i, ',') {
			return i
		}
		i = o.copyToken(i)
	}
}

// expression writes the expression that ends before the first token for which ends is true. If the parser does not know
// the expression, it writes a stand-in.
func (o *outliner) expression(i, end int, ends func(int) bool) int {
	p := span{i, o.find(i, end, ends)}
	isPlain := p.empty() || p.to == i+1 && (o.tokens[i].kind == tokenParam || o.word(i, "DEFAULT"))
	if !isPlain {
		alone := &parserText{source: o.source, quotedWords: o.quotedWords}
		alone.write("SELECT")
		alone.copy(p)
		isPlain = o.parses(alone.b.String())
	}
	if isPlain {
		o.copy(p)
	} else {
		o.standIn(p)
	}
	return p.to
}

func (o *outliner) standInUntil(i, end int, ends func(int) bool) int {
	p := span{i, o.find(i, end, ends)}
	o.standIn(p)
	return p.to
}

// standIn writes an expression that has the same calls, subqueries and assignments to variables as the tokens of p. Any
// name before a parenthesis counts as a call.
func (o *outliner) standIn(p span) {
	o.write("COALESCE(0")
	for i := p.from; i < p.to; i++ {
		name, isName := o.name(i)
		switch {
		case o.punct(i, '(') && (o.tokens[i].depth >= maxOutlineDepth || o.isQuery(o.contents(i))):
			o.write(",")
			i = o.parentheses(i, o.statement) - 1
		case o.punct(i, ':') && o.punct(i+1, '='):
			o.write(", @variable := 0")
		case o.word(i, "OVER") && !o.isQualifiedOrVariable(i):
			o.write(", COUNT(0) OVER ()")
		case isName && o.punct(i+1, '('):
			database := ""
			if o.punct(i-1, '.') {
				database, _ = o.name(i - 2)
			}
			arguments := "(0)"
			if o.punct(i+2, ')') {
				arguments = "()"
			}
			o.write(", " + o.QuoteTable(database, name) + arguments)
		case o.isQualifiedOrVariable(i):
		case o.isOneOf(i, clockWords):
			o.write(", NOW()")
		case o.word(i, "NEXT", "VALUE", "FOR"), o.word(i, "PREVIOUS", "VALUE", "FOR"):
			o.write(", `nextval`()")
		}
	}
	o.write(")")
}

// tables writes a list of tables with their joins. A table function such as JSON_TABLE becomes a derived table.
func (o *outliner) tables(i, end int) int {
	for o.word(i, "LOW_PRIORITY") || o.word(i, "IGNORE") {
		i = o.copyToken(i)
	}
	afterJoin := false // After a JOIN, USING lists columns. In DELETE FROM a USING b, it lists tables.
	for i < end && !o.endsClause(i) {
		i = o.table(i, end)
		// Write the alias, the hints and the join condition, and then the word or comma before the next table.
		for tableIsNext := false; i < end && !tableIsNext && !o.endsClause(i); {
			switch {
			case o.punct(i, '('):
				i = o.parentheses(i, o.copy)
			case o.word(i, "ON") && !o.isQualifiedOrVariable(i):
				i = o.expression(o.copyToken(i), end, o.endsJoinedTable)
			default:
				tableIsNext = o.precedesTable(i) || o.word(i, "USING") && !afterJoin
				afterJoin = afterJoin || o.precedesTable(i) && !o.punct(i, ',')
				i = o.copyToken(i)
			}
		}
	}
	return i
}

// table writes one table, a derived table, or joined tables in parentheses.
func (o *outliner) table(i, end int) int {
	if o.word(i, "LATERAL") && o.punct(i+1, '(') {
		i++
	}
	_, isName := o.name(i)
	switch {
	case isName && o.punct(i+1, '('):
		arguments := o.contents(i + 1)
		o.write("(SELECT")
		o.standIn(span{i, arguments.to})
		o.write(")")
		return arguments.to + 1
	case isName:
		return o.namedTable(i, end)
	case !o.punct(i, '('):
		return i
	case !o.isQuery(o.contents(i)) && !o.word(i+1, "VALUES"):
		return o.parentheses(i, func(joined span) { o.copy(span{o.tables(joined.from, joined.to), joined.to}) })
	}
	i = o.parentheses(i, o.statement)
	if o.word(i, "AS") {
		i = o.copyToken(i)
	}
	if _, hasAlias := o.name(i); hasAlias && o.punct(i+1, '(') { // Leave out the names of the columns.
		o.copyToken(i)
		return o.contents(i+1).to + 1
	}
	return i
}

// namedTable writes the name of a table. It replaces MariaDB's FOR SYSTEM_TIME in the queries that a statement only
// reads from, where the alias that follows does not matter.
func (o *outliner) namedTable(i, end int) int {
	for i = o.copyToken(i); o.punct(i, '.') && i+1 < end; {
		i = o.copyToken(o.copyToken(i))
	}
	if o.punct(i, '=') { // MariaDB's other spelling of AS
		return i + 1
	}
	if !o.word(i, "FOR", "SYSTEM_TIME") || o.tokens[i].depth == 0 && !o.word(0, "INSERT") && !o.word(0, "REPLACE") {
		return i
	}
	o.write("JOIN (SELECT")
	i = o.standInUntil(min(i+3, end), end, o.endsJoinedTable) // The skipped third word may be FROM, which would end a clause.
	o.write(") AS period")
	return i
}

func (o *outliner) endsListItem(i int) bool {
	return o.punct(i, ',') || o.endsClause(i) || i == o.alias.from && !o.alias.empty()
}
