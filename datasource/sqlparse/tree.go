package sqlparse

import (
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/datasource/schema"
)

// Tree is the structure of a statement: its query blocks, their tables and their conditions. AT uses it to decide whether
// another transaction's change of a row can affect the statement.
//
// The parser accepts any text that it can scan, and leaves mistakes to the database. It may therefore miss a table of a
// construct that it does not know. Relations lists those too. A Tree is immutable.
type Tree struct {
	Root *Compound
	// Relations is like Statement.Relations.
	Relations []Call
	Mode      Mode
	src       *source
	// closing holds, for each opening parenthesis, the index of the token that closes it.
	closing []int
}

// Compound is a query or a write with its WITH clause. It has several blocks if UNION or a similar operator joins them.
type Compound struct {
	With   []CommonTable
	Blocks []*QueryBlock
}

// CommonTable is one query of a WITH clause.
type CommonTable struct {
	Name string
	// Renamed is set if a list of names replaces those of the query's columns.
	Renamed bool
	// Recursive is set if the name is also visible in this query and in the earlier ones.
	Recursive bool
	Query     *Compound
}

// QueryBlock is one SELECT, VALUES, INSERT, UPDATE, DELETE or MERGE.
type QueryBlock struct {
	// Kind is Read for a query, Update for a MERGE, and Local for any other statement that may contain queries.
	Kind Kind
	// List is the select list.
	List []ListItem
	From []*FromItem
	// TableKeyword is the first word of the form "TABLE t", and is otherwise empty.
	TableKeyword Expression
	// Where holds the conjuncts of the WHERE clause, and WhereClause its whole condition. If there is no such clause,
	// WhereClause is empty and marks the place for one.
	Where       []Expression
	WhereClause Expression
	// GroupBy and OrderBy hold the items of these clauses, and Having the condition.
	GroupBy, OrderBy []Expression
	Having           Expression
	// Limit and Offset are absent if their Kind is 0.
	Limit, Offset Value
	// Combines is set if a result row may stem from several rows, as with aggregates, DISTINCT or a window function.
	Combines bool
	// Ranks is set if one row can decide whether or how another is returned, other than by being in the same group.
	// That is so with LIMIT, a window function, DISTINCT ON and ROLLUP.
	Ranks bool
	Lock  Lock
	// Subqueries lists the queries in the block's expressions.
	Subqueries []*Compound

	// Into and Columns are the table and the column list of an INSERT, and Source is its query or its VALUES.
	Into    *FromItem
	Columns []string
	Source  *Compound
	// Rows holds the rows of a VALUES.
	Rows [][]Expression
	// Set lists the assignments of an UPDATE, an upsert or MySQL's INSERT … SET.
	Set []Assignment
	// Returning is the list of an UPDATE or a DELETE.
	Returning Expression
}

// ListItem is one item of a select list.
type ListItem struct {
	// Expression excludes the alias.
	Expression
	Alias string
	// Star is set for * and t.*. StarOf is the qualifier t, or "".
	Star   bool
	StarOf string
}

// Assignment is one "column = value".
type Assignment struct {
	Column string
	Value  Expression
}

// FromItem is a table, a subquery, a function or a join in parentheses.
type FromItem struct {
	// Schema and Table name a table, a view or a query of a WITH clause.
	Schema, Table string
	Query         *Compound
	Joined        []*FromItem
	Alias         string
	// Reference covers the item and its alias. It is valid for a table.
	Reference Expression
	// Arguments holds the arguments of a function, without the column definitions of JSON_TABLE.
	Arguments Expression
	// Modified is set if the item has more than a name and an alias, such as an index hint or new names for its columns.
	// Renamed is set for the latter.
	Modified, Renamed, Lateral bool
	// Locked is set if the statement changes or locks the item's rows.
	Locked bool

	// Join says how the item is joined to those before it. On holds the conjuncts of its condition, and Using its columns.
	Join    JoinKind
	Natural bool
	On      []Expression
	Using   []string
}

// Qualifier returns the name by which the statement refers to the item.
func (f *FromItem) Qualifier() string {
	if f.Alias != "" {
		return f.Alias
	}
	return f.Table
}

// JoinKind says which side of a join is kept if it has no match.
type JoinKind uint8

// The kinds of join. A comma and the first item count as InnerJoin.
const (
	InnerJoin JoinKind = iota
	LeftJoin
	RightJoin
	FullJoin
)

// TreeOf parses the structure of one statement.
func TreeOf(d schema.Dialect, mode Mode, sql string) (*Tree, error) {
	src, err := scanIn(d, mode, sql)
	if err != nil {
		return nil, err
	}
	t := &Tree{src: src, Mode: mode, Relations: src.relations(), closing: make([]int, len(src.tokens))}
	var open []int
	for i, tok := range src.tokens {
		t.closing[i] = i
		for len(open) > tok.depth {
			t.closing[open[len(open)-1]] = i
			open = open[:len(open)-1]
		}
		if i+1 < len(src.tokens) && src.tokens[i+1].depth > tok.depth {
			t.closing[i] = len(src.tokens) // until the parenthesis closes
			open = append(open, i)
		} else if src.punct(i, '(') && src.punct(i+1, ')') {
			t.closing[i] = i + 1
		}
	}
	t.Root = t.compound(span{0, len(src.tokens)})
	return t, nil
}

// Whole returns the entire statement.
func (t *Tree) Whole() Expression { return t.expression(span{0, len(t.src.tokens)}) }

// next returns the index of the token after i, or after the parentheses that begin at i.
func (t *Tree) next(i int) int { return t.closing[i] + 1 }

// inside returns the content of the parentheses that begin at token i.
func (t *Tree) inside(i int) span { return span{i + 1, t.closing[i]} }

// find returns the first token of p, outside of parentheses, for which matches is true. It returns p.to if there is none.
func (t *Tree) find(p span, matches func(int) bool) int {
	for i := p.from; i < p.to; i = t.next(i) {
		if matches(i) {
			return i
		}
	}
	return p.to
}

// split divides p at its commas.
func (t *Tree) split(p span) (parts []span) {
	for !p.empty() {
		comma := t.find(p, func(i int) bool { return t.src.punct(i, ',') })
		parts = append(parts, span{p.from, comma})
		p.from = comma + 1
	}
	return parts
}

// keyword is like source.word, but false for a name after a dot or AS.
func (t *Tree) keyword(i int, words ...string) bool {
	return t.src.word(i, words...) && !t.src.punct(i-1, '.') && !t.src.word(i-1, "AS")
}

// beginsQuery reports whether p is a query, and not an expression or a join.
func (t *Tree) beginsQuery(p span) bool {
	s := t.src
	if p.empty() || s.tokens[p.from].depth > maxNesting {
		return false
	}
	if s.punct(p.from, '(') {
		after := t.next(p.from)
		continues := after >= p.to || s.isKeywordIn(after, " UNION EXCEPT INTERSECT ORDER LIMIT OFFSET FETCH FOR ")
		return continues && t.beginsQuery(t.inside(p.from))
	}
	return s.isOneOf(p.from, []string{"SELECT", "WITH", "VALUES", "TABLE"})
}

func (t *Tree) compound(p span) *Compound {
	s := t.src
	c := &Compound{}
	if p.empty() || s.tokens[p.from].depth > maxNesting {
		return c
	}
	if s.word(p.from, "WITH") {
		c.With, p.from = t.withClause(p)
	}
	if !p.empty() && !s.punct(p.from, '(') && !t.beginsQuery(p) {
		c.Blocks = []*QueryBlock{t.otherBlock(p)}
		return c
	}
	for !p.empty() {
		end := t.find(p, func(i int) bool { return s.isKeywordIn(i, " UNION EXCEPT INTERSECT ") })
		c.Blocks = append(c.Blocks, t.queryBlock(span{p.from, end}))
		p.from = end + 1
		if s.word(p.from, "ALL") || s.word(p.from, "DISTINCT") {
			p.from++
		}
	}
	return c
}

// withClause parses the WITH clause at the start of p, and returns the index of the token after it.
func (t *Tree) withClause(p span) (tables []CommonTable, end int) {
	s := t.src
	recursive := s.word(p.from+1, "RECURSIVE")
	end = p.from + 1
	if recursive {
		end++
	}
	for end < p.to {
		name, _ := s.name(end)
		as := t.find(span{end, p.to}, func(i int) bool { return s.word(i, "AS") })
		body := t.find(span{as, p.to}, func(i int) bool { return s.punct(i, '(') })
		if body == p.to {
			return tables, p.to
		}
		// SQLite needs no RECURSIVE.
		tables = append(tables, CommonTable{name, s.punct(end+1, '('), recursive || s.lacksForUpdate, t.compound(t.inside(body))})
		end = t.next(body)
		if s.word(end, "SEARCH") || s.word(end, "CYCLE") { // These clauses have lists of their own.
			end = t.find(span{end, p.to}, func(i int) bool { return s.isKeywordIn(i, " SELECT INSERT UPDATE DELETE ") || s.word(i+2, "AS") })
		}
		if !s.punct(end, ',') {
			break
		}
		end++
	}
	return tables, min(end, p.to)
}

// clauseAt returns the name of the clause that begins at token i, and the number of its keywords.
func (t *Tree) clauseAt(i int) (name string, width int) {
	s := t.src
	if s.tokens[i].kind != tokenWord || s.punct(i-1, '.') || s.word(i-1, "AS") || s.word(i-1, "FOR") {
		return "", 0
	}
	if _, end := s.lockAt(i); end > i {
		return "FOR", 1
	}
	name = strings.ToUpper(s.text(i))
	switch {
	case name == "FROM" && s.word(i-1, "DISTINCT"), name == "SET" && s.word(i-1, "CHARACTER"):
	case slices.Contains([]string{"FROM", "WHERE", "HAVING", "LIMIT", "INTO", "RETURNING", "SET"}, name):
		return name, 1
	case s.word(i, "GROUP", "BY"), s.word(i, "ORDER", "BY"), s.word(i, "FETCH", "FIRST"), s.word(i, "FETCH", "NEXT"):
		return name, 2
	case s.word(i, "WINDOW", "", "AS"), name == "OFFSET" && (s.isValue(i+1) || s.punct(i+1, '(')), name == "USING" && !s.punct(i+1, '('):
		return name, 1
	}
	return "", 0
}

// clauses returns the first clause of each name in p, without its keywords. The key "" has the tokens before all clauses.
func (t *Tree) clauses(p span) map[string]span {
	found := map[string]span{}
	current, start := "", p.from
	for i := p.from; ; {
		name, width := "", 0
		if i < p.to {
			name, width = t.clauseAt(i)
		}
		if width == 0 && i < p.to {
			i = t.next(i)
			continue
		}
		if _, known := found[current]; !known {
			found[current] = span{start, min(i, p.to)}
		}
		if i >= p.to {
			return found
		}
		i += width
		current, start = name, i
	}
}

// queryBlock parses one operand of a compound query.
func (t *Tree) queryBlock(p span) *QueryBlock {
	s := t.src
	b := &QueryBlock{Kind: Read}
	if p.empty() {
		return b
	}
	clauses := t.clauses(p)
	head := clauses[""]
	switch {
	case s.punct(p.from, '('):
		b.List = []ListItem{{Star: true}}
		b.From = []*FromItem{{Query: t.compound(t.inside(p.from))}}
		p.from = t.next(p.from)
	case s.word(p.from, "TABLE"):
		b.List = []ListItem{{Star: true}}
		b.TableKeyword = t.expression(span{p.from, p.from + 1})
		clauses["FROM"] = span{head.from + 1, head.to}
	case s.word(p.from, "VALUES"), s.word(p.from, "VALUE"):
		for _, row := range t.split(span{head.from + 1, head.to}) {
			if open := t.find(row, func(i int) bool { return s.punct(i, '(') }); open < row.to {
				b.Rows = append(b.Rows, t.expressions(t.inside(open)))
			}
		}
	default:
		t.selectList(b, span{head.from + 1, head.to})
	}
	t.fillClauses(b, p, clauses, clauses["FROM"])
	t.noteCombining(b, p)
	if lock := clauses["FOR"]; !lock.empty() {
		b.Lock, _ = s.lockAt(lock.from - 1)
		names := (&walker{source: s}).lockedTableNames(lock)
		for _, item := range b.From {
			item.Locked = len(names) == 0 || slices.Contains(names, item.Qualifier())
		}
	}
	return b
}

// selectModifiers lists the words that may precede a select list.
const selectModifiers = " ALL DISTINCT DISTINCTROW HIGH_PRIORITY STRAIGHT_JOIN SQL_SMALL_RESULT SQL_BIG_RESULT SQL_BUFFER_RESULT " +
	"SQL_CACHE SQL_NO_CACHE SQL_CALC_FOUND_ROWS "

func (t *Tree) selectList(b *QueryBlock, p span) {
	s := t.src
	for ; !p.empty() && s.isKeywordIn(p.from, selectModifiers); p.from++ {
		if s.word(p.from, "DISTINCT", "ON") && p.from+2 < p.to {
			b.Ranks = true
			p.from = t.closing[p.from+2]
		}
	}
	for _, part := range t.split(p) {
		var item ListItem
		last := part.to - 1
		switch name, isName := s.name(last); {
		case part.empty():
			continue
		case s.punct(last, '*'):
			item.Star = true
			if s.punct(last-1, '.') {
				item.StarOf, _ = s.name(last - 2)
			}
		case last > part.from && s.word(last-1, "AS"):
			item.Alias = strings.Trim(s.text(last), `'"`) // MySQL also takes a string.
			if isName {
				item.Alias = name
			}
			part.to -= 2
		case isName && last > part.from && t.endsOperand(last-1) && !t.isReserved(last) && !t.endsInUnit(part):
			item.Alias = name
			part.to--
		case last > part.from && t.endsInRareAlias(part):
			item.Alias = strings.Trim(s.text(last), `'"`)
			part.to--
		}
		item.Expression = t.expression(part)
		b.List = append(b.List, item)
	}
}

// endsInRareAlias reports whether an item of a select list ends in an alias that could be a part of its value: a string, or END.
func (t *Tree) endsInRareAlias(item span) bool {
	s, last := t.src, item.to-1
	if s.word(last, "END") {
		return t.find(item, func(i int) bool { return s.word(i, "CASE") }) >= item.to && t.endsOperand(last-1)
	}
	before := s.tokens[last-1]
	isPrefix := before.kind == tokenWord && (before.end == s.tokens[last].start || strings.HasPrefix(s.text(last-1), "_"))
	continuesValue := isPrefix || before.kind == tokenString || s.isKeywordIn(last-1, " DATE TIME TIMESTAMP ")
	return !s.typedLiterals && s.tokens[last].kind == tokenString && !continuesValue && t.endsOperand(last-1)
}

// endsInUnit reports whether an item of a select list ends in the unit of an interval, as in "INTERVAL n DAY".
func (t *Tree) endsInUnit(item span) bool {
	const units = " MICROSECOND SECOND MINUTE HOUR DAY WEEK MONTH QUARTER YEAR "
	s, last := t.src, item.to-1
	return s.isKeywordIn(last, units) && !s.isKeywordIn(last-1, units) && t.find(item, func(i int) bool { return s.word(i, "INTERVAL") }) < item.to
}

// noteCombining sets b.Combines and b.Ranks from the tokens of the query block p.
func (t *Tree) noteCombining(b *QueryBlock, p span) {
	s := t.src
	for i := p.from; i < p.to; i++ {
		switch {
		case s.punct(i, '(') && t.beginsQuery(t.inside(i)):
			i = t.closing[i]
		case s.isKeywordIn(i, " OVER ROLLUP CUBE GROUPING SQL_CALC_FOUND_ROWS "):
			b.Combines = true
			b.Ranks = true
		case s.isKeywordIn(i, " DISTINCT DISTINCTROW GROUP HAVING ") && !s.word(i+1, "FROM"), s.callsAggregate(i):
			b.Combines = true
		}
	}
}

// fillClauses parses the clauses that queries and writes have in common. from lists the spans of the block's tables.
func (t *Tree) fillClauses(b *QueryBlock, p span, clauses map[string]span, from ...span) {
	for _, list := range from {
		b.From = append(b.From, t.fromItems(b, list)...)
	}
	where, hasWhere := clauses["WHERE"]
	if !hasWhere {
		end := slices.MaxFunc(append(from, clauses["SET"]), func(a, b span) int { return a.to - b.to }).to
		where = span{end, end}
	}
	b.WhereClause = t.expression(where)
	b.Where = t.conjuncts(where)
	b.GroupBy = t.expressions(clauses["GROUP"])
	b.Having = t.expression(clauses["HAVING"])
	b.OrderBy = t.expressions(clauses["ORDER"])
	t.fillLimit(b, clauses)
	t.addSubqueries(b, p, from...)
}

func (t *Tree) fillLimit(b *QueryBlock, clauses map[string]span) {
	w := walker{source: t.src}
	limit, hasLimit := clauses["LIMIT"]
	offset, hasOffset := clauses["OFFSET"]
	_, hasFetch := clauses["FETCH"]
	if parts := t.split(limit); len(parts) == 2 { // MySQL's LIMIT offset, count
		offset, limit, hasOffset = parts[0], parts[1], true
	}
	if hasLimit {
		b.Limit = w.value(limit)
	}
	if hasOffset {
		b.Offset = w.value(offset)
	}
	b.Ranks = b.Ranks || hasLimit || hasOffset || hasFetch
}

// addSubqueries adds the queries in p to b.Subqueries. It skips the spans that were parsed as lists of tables.
func (t *Tree) addSubqueries(b *QueryBlock, p span, skipped ...span) {
	s := t.src
	for i := p.from; i < p.to; i++ {
		if at := slices.IndexFunc(skipped, func(skip span) bool { return skip.from == i && !skip.empty() }); at >= 0 {
			i = skipped[at].to - 1
			continue
		}
		_, nextIsName := s.name(i + 1)
		switch {
		case s.punct(i, '(') && t.beginsQuery(t.inside(i)):
			b.Subqueries = append(b.Subqueries, t.compound(t.inside(i)))
			i = t.closing[i]
		case s.allowsInTable && s.word(i, "IN") && nextIsName:
			table := &FromItem{Modified: true}
			t.tableName(table, i+1)
			b.Subqueries = append(b.Subqueries, &Compound{Blocks: []*QueryBlock{{Kind: Read, List: []ListItem{{Star: true}}, From: []*FromItem{table}}}})
		}
	}
}

// conjuncts splits a condition at each AND, also within parentheses.
func (t *Tree) conjuncts(p span) (all []Expression) {
	if p.empty() {
		return nil
	}
	w := walker{source: t.src}
	p = w.withoutParentheses(p)
	parts := w.conjuncts(p)
	if len(parts) < 2 {
		return []Expression{t.expression(p)}
	}
	for _, part := range parts {
		all = append(all, t.conjuncts(part)...)
	}
	return all
}

func (t *Tree) expressions(p span) (all []Expression) {
	for _, part := range t.split(p) {
		all = append(all, t.expression(part))
	}
	return all
}
