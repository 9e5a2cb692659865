package sqlparse

import (
	"iter"
	"strings"
)

// Expression is a range of a Tree's tokens. The zero value is empty.
type Expression struct {
	tree *Tree
	span
}

func (t *Tree) expression(p span) Expression {
	return Expression{t, span{p.from, min(p.to, len(t.src.tokens))}}
}

// Empty reports whether the expression has no tokens.
func (e Expression) Empty() bool { return e.empty() }

// Offsets returns the bytes of the statement that the expression covers. An empty expression that marks a place lies at
// the end of the token before it.
func (e Expression) Offsets() (start, end int) {
	if e.tree == nil || e.to == 0 {
		return 0, 0
	}
	end = e.tree.src.tokens[e.to-1].end
	if e.empty() {
		return end, end
	}
	return e.tree.src.tokens[e.from].start, end
}

// Text returns the expression as it is written.
func (e Expression) Text() string {
	if e.empty() {
		return ""
	}
	return e.tree.src.textOf(e.from, e.to)
}

// Term is a piece of a statement: a placeholder, a name that may be a column, or other text.
type Term struct {
	// Text is the term as it is written.
	Text string
	// Param is the position of a placeholder's argument, counted from 1. It is 0 for other terms.
	Param int
	// Column is set for a name, and Qualifier for the table before it.
	Qualifier, Column string
}

// Slice returns the bytes [start, end) of the statement as placeholders and text.
func (t *Tree) Slice(start, end int) (terms []Term) {
	s := t.src
	for _, tok := range s.tokens {
		if tok.kind == tokenParam && start <= tok.start && tok.end <= end {
			terms = append(terms, Term{Text: s.sql[start:tok.start]}, Term{Text: s.sql[tok.start:tok.end], Param: tok.param + 1})
			start = tok.end
		}
	}
	return append(terms, Term{Text: s.sql[start:end]})
}

// Terms divides the expression into placeholders, names and the text between them.
func (e Expression) Terms() (terms []Term) {
	if e.empty() {
		return nil
	}
	s := e.tree.src
	copied := s.tokens[e.from].start
	for i := e.from; i < e.to; i++ {
		term, end := e.tree.columnAt(i, e.span)
		if s.tokens[i].kind == tokenParam {
			term, end = Term{Param: s.tokens[i].param + 1}, i+1
		}
		if end == i {
			continue
		}
		term.Text = s.textOf(i, end)
		terms = append(terms, Term{Text: s.sql[copied:s.tokens[i].start]}, term)
		copied = s.tokens[end-1].end
		i = end - 1
	}
	return append(terms, Term{Text: s.sql[copied:s.tokens[e.to-1].end]})
}

// reservedWords lists the words of expressions that no dialect accepts as the name of a column.
const reservedWords = " AND OR NOT NULL IS IN LIKE BETWEEN CASE WHEN THEN ELSE TRUE FALSE AS DISTINCT FROM COLLATE ALL " +
	"CURRENT_DATE CURRENT_TIME CURRENT_TIMESTAMP DEFAULT USING "

// operandWords lists the reserved words that are values.
const operandWords = " NULL TRUE FALSE CURRENT_DATE CURRENT_TIME CURRENT_TIMESTAMP DEFAULT "

// infixWords lists the words that are operators if they follow an operand.
const infixWords = " ILIKE REGEXP RLIKE GLOB MATCH XOR DIV MOD ESCAPE ZONE TO FOR "

func (t *Tree) isReserved(i int) bool {
	s := t.src
	return s.tokens[i].kind == tokenWord && !s.punct(i-1, '.') && strings.Contains(reservedWords, " "+strings.ToUpper(s.text(i))+" ") ||
		s.word(i, "END") && t.endsOperand(i-1)
}

// endsOperand reports whether token i is the last of a value, so that a word after it cannot be a column.
func (t *Tree) endsOperand(i int) bool {
	s := t.src
	switch {
	case i < 0:
		return false
	case s.tokens[i].kind == tokenPunct:
		return s.punct(i, ')') || s.punct(i, ']')
	case s.tokens[i].kind != tokenWord, s.punct(i-1, '.'), s.isKeywordIn(i, operandWords):
		return true
	}
	isOperator := s.isKeywordIn(i, reservedWords) || s.isKeywordIn(i, infixWords) || s.isKeywordIn(i, " INTERVAL BINARY ")
	return !isOperator
}

// columnAt parses the name that begins at token i of the expression p, if it may be a column. Otherwise end is i.
func (t *Tree) columnAt(i int, p span) (term Term, end int) {
	s := t.src
	name, ok := s.name(i)
	if !ok || t.isReserved(i) {
		return Term{}, i
	}
	followsOperand := i > p.from && t.endsOperand(i-1) // such as the DAY of INTERVAL 1 DAY
	followsMark := i > p.from && (s.punct(i-1, '@') || s.punct(i-1, '.') || s.punct(i-1, ':') && s.punct(i-2, ':') ||
		s.word(i-1, "AS") || s.word(i-1, "COLLATE") || s.word(i-1, "USING") || s.word(i-2, "EXTRACT"))
	isNegated := s.word(i-1, "NOT") && s.isKeywordIn(i, infixWords)
	if followsOperand || followsMark || isNegated || s.word(i, "INTERVAL") && s.updatesJoins { // MySQL reserves INTERVAL.
		return Term{}, i
	}
	term.Column = name
	for end = i + 1; end+1 < p.to && s.punct(end, '.'); end += 2 {
		term.Qualifier = term.Column
		term.Column, ok = s.name(end + 1)
	}
	if end < p.to && (s.punct(end, '(') || s.tokens[end].kind == tokenString || s.word(i, "ARRAY")) || !ok { // a call, or as in DATE '2000-01-01'
		return Term{}, i
	}
	return term, end
}

// Column returns the expression as a term if it is nothing but a name.
func (e Expression) Column() (term Term, ok bool) {
	if e.empty() {
		return Term{}, false
	}
	p := (&walker{source: e.tree.src}).withoutParentheses(e.span)
	term, end := e.tree.columnAt(p.from, p)
	return term, end == p.to
}

// Names yields the identifiers and keywords of the expression, in lower case.
func (e Expression) Names() iter.Seq[string] {
	return func(yield func(string) bool) {
		for i := e.from; i < e.to; i++ {
			if name := e.tree.src.lowerName(i); name != "" && !yield(name) {
				return
			}
		}
	}
}

// BareNames is like Names, but omits qualified names and their qualifiers, except for the t of t.*. Outside of a list of
// tables, a table's name among them stands for its whole row.
func (e Expression) BareNames() iter.Seq[string] {
	return func(yield func(string) bool) {
		for i := e.from; i < e.to; i++ {
			s := e.tree.src
			isValue := !s.punct(i+1, '.') || s.punct(i+2, '*')
			if name := s.lowerName(i); name != "" && isValue && !s.punct(i-1, '.') && !yield(name) {
				return
			}
		}
	}
}

// Calls returns the functions that the expression calls, like Statement.Calls.
func (e Expression) Calls() []Call {
	if e.empty() {
		return nil
	}
	part := *e.tree.src
	part.tokens = part.tokens[e.from:e.to]
	return part.calls()
}

// IsSelfContained reports whether the value of the expression depends only on its names, its placeholders and its Calls,
// and whether evaluating it has no effect. That excludes a subquery, an assignment, a full-text search and a new UUID.
func (e Expression) IsSelfContained() bool {
	for i := e.from; i < e.to; i++ {
		s := e.tree.src
		inTable := s.allowsInTable && s.word(i, "IN") && !s.punct(i+1, '(')
		assigns := s.punct(i, ':') && s.punct(i+1, '=')
		if inTable || assigns || s.isKeywordIn(i, " SELECT TABLE DEFAULT VALUES AGAINST CURRENT NEXT OVER ") ||
			s.punct(i+1, '(') && s.isKeywordIn(i, " UUID LAST_INSERT_ID FOUND_ROWS ") {
			return false
		}
	}
	return true
}

// FullTextSearch parses MySQL's condition "MATCH (columns) AGAINST (search)". ok is false with a query expansion, in which a row
// can make other rows match.
func (e Expression) FullTextSearch() (columns []Term, search Expression, ok bool) {
	if e.empty() {
		return nil, search, false
	}
	t, s := e.tree, e.tree.src
	p := (&walker{source: s}).withoutParentheses(e.span)
	if !s.word(p.from, "MATCH") || !s.punct(p.from+1, '(') {
		return nil, search, false
	}
	against := t.next(p.from + 1)
	if !s.word(against, "AGAINST") || !s.punct(against+1, '(') || t.next(against+1) != p.to {
		return nil, search, false
	}
	for _, item := range t.split(t.inside(p.from + 1)) {
		column, isColumn := t.expression(item).Column()
		if !isColumn {
			return nil, search, false
		}
		columns = append(columns, column)
	}
	search = t.expression(t.inside(against + 1))
	return columns, search, search.IsSelfContained() && !s.word(search.to-1, "EXPANSION")
}

// SearchedColumns returns the columns of each MATCH (…) AGAINST in the expression.
func (e Expression) SearchedColumns() (columns []Term) {
	for i := e.from; i+1 < e.to; i++ {
		if t, s := e.tree, e.tree.src; s.word(i, "MATCH") && s.punct(i+1, '(') && s.word(t.next(i+1), "AGAINST") {
			columns = append(columns, t.expression(t.inside(i+1)).Terms()...)
		}
	}
	return columns
}

// Comparison is a condition that compares a column with constants or with another column. No row satisfies it if one of
// these columns is NULL.
type Comparison struct {
	Column Term
	// Operator is one of = < <= > >= and BETWEEN. IN counts as = with several values.
	Operator string
	// Either Values or Other is set.
	Values []Value
	Other  Term
}

// mirrored maps each operator of a Comparison to the one for swapped operands.
var mirrored = map[string]string{"=": "=", "<": ">", "<=": ">=", ">": "<", ">=": "<="}

// Comparison parses the expression as a Comparison.
func (e Expression) Comparison() (c Comparison, ok bool) {
	if e.empty() {
		return c, false
	}
	t, s := e.tree, e.tree.src
	isSign := func(i int) bool { return s.punct(i, '<') || s.punct(i, '>') || s.punct(i, '=') }
	at := t.find(e.span, func(i int) bool { return isSign(i) || t.keyword(i, "IN") || t.keyword(i, "BETWEEN") })
	if at >= e.to-1 {
		return c, false
	}
	left, right := t.expression(span{e.from, at}), span{at + 1, e.to}
	var values []span
	switch {
	case s.word(at, "IN"):
		c.Operator = "="
		if s.punct(right.from, '(') && t.next(right.from) == e.to {
			values = t.split(t.inside(right.from))
		}
	case s.word(at, "BETWEEN"):
		c.Operator = "BETWEEN"
		and := t.find(right, func(i int) bool { return s.word(i, "AND") })
		values = []span{{right.from, and}, {and + 1, e.to}}
	default:
		right.from = t.find(right, func(i int) bool { return !isSign(i) })
		c.Operator = s.textOf(at, right.from)
		if _, isColumn := left.Column(); !isColumn {
			left, right, c.Operator = t.expression(right), left.span, mirrored[c.Operator]
		}
		if mirrored[c.Operator] == "" {
			return c, false
		}
		if other, isColumn := t.expression(right).Column(); isColumn {
			c.Other = other
		} else {
			values = []span{right}
		}
	}
	for _, p := range values {
		v, isConstant := t.expression(p).Constant()
		if !isConstant {
			return c, false
		}
		c.Values = append(c.Values, v)
	}
	c.Column, ok = left.Column()
	return c, ok && (len(c.Values) > 0 || c.Other.Column != "")
}

// Constant returns the expression's value if it is a placeholder or a literal whose value is certain.
func (e Expression) Constant() (Value, bool) {
	if e.empty() {
		return Value{}, false
	}
	w := walker{source: e.tree.src}
	return w.constant(w.withoutParentheses(e.span))
}

// SortKey splits an item of ORDER BY into its value and its direction. ok is false for PostgreSQL's USING.
func (e Expression) SortKey() (key Expression, descending, ok bool) {
	if e.empty() {
		return e, false, false
	}
	s := e.tree.src
	if e.to-e.from > 2 && s.word(e.to-2, "NULLS") {
		e.to -= 2
	}
	descending = s.word(e.to-1, "DESC")
	if descending || s.word(e.to-1, "ASC") {
		e.to--
	}
	return e, descending, e.tree.find(e.span, func(i int) bool { return s.word(i, "USING") }) == e.to
}

// Aggregate is a call of an aggregate function.
type Aggregate struct {
	Expression
	// Function is the function's name in lower case.
	Function string
	// Simple is set if the argument is a star, a constant or a column, and no clause such as FILTER follows.
	Simple bool
}

// Aggregates lists the calls of aggregate functions in an expression without subqueries.
func (e Expression) Aggregates() (all []Aggregate) {
	for i := e.from; i < e.to; i++ {
		t, s := e.tree, e.tree.src
		if !s.callsAggregate(i) {
			continue
		}
		argument := t.expression(t.inside(i + 1))
		_, isColumn := argument.Column()
		_, isConstant := argument.Constant()
		end := t.next(i + 1)
		simple := (isColumn || isConstant || argument.Text() == "*") && !s.isKeywordIn(end, " FILTER OVER WITHIN ") && !s.punct(i-1, '.')
		all = append(all, Aggregate{t.expression(span{i, end}), s.lowerName(i), simple})
		i = end - 1
	}
	return all
}

// TestsForNull reports whether the expression is "column IS NULL".
func (e Expression) TestsForNull() bool {
	if e.to-e.from < 3 || !e.tree.src.word(e.to-2, "IS", "NULL") {
		return false
	}
	_, isColumn := e.tree.expression(span{e.from, e.to - 2}).Column()
	return isColumn
}

// SemiJoin parses a condition that holds only if a subquery has a row: "EXISTS (query)", "column IN (query)" or
// "column = (query)". column is zero for the first, and query is nil for any other expression.
func (e Expression) SemiJoin() (column Term, query *Compound) {
	if e.empty() {
		return Term{}, nil
	}
	t, s := e.tree, e.tree.src
	column, open := t.columnAt(e.from, e.span)
	switch {
	case s.word(e.from, "EXISTS"):
		column, open = Term{}, e.from+1
	case open > e.from && (s.word(open, "IN") || s.punct(open, '=')):
		open++
	default:
		return Term{}, nil
	}
	if open >= e.to || !s.punct(open, '(') || t.next(open) != e.to || !t.beginsQuery(t.inside(open)) {
		return Term{}, nil
	}
	return column, t.compound(t.inside(open))
}

// TestsMembership reports whether the expression begins with "column IN".
func (e Expression) TestsMembership() bool {
	_, end := e.tree.columnAt(e.from, e.span)
	return end > e.from && e.tree.src.word(end, "IN")
}

// IsProposedValueOf reports whether the expression is the value that an upsert would have inserted into a column.
func (e Expression) IsProposedValueOf(column string) bool {
	if e.to-e.from == 4 && e.tree.src.word(e.from, "VALUES") && e.tree.src.punct(e.from+1, '(') {
		term, _ := e.tree.expression(span{e.from + 2, e.to - 1}).Column()
		return strings.EqualFold(term.Column, column)
	}
	term, _ := e.Column()
	return strings.EqualFold(term.Qualifier, "excluded") && strings.EqualFold(term.Column, column)
}

// SchemasBefore returns each "schema." in the expression that precedes a column of the table.
func (e Expression) SchemasBefore(table string) (all []Expression) {
	s := e.tree.src
	for i := e.from; i+4 < e.to; i++ {
		if _, isName := s.name(i); isName && s.punct(i+1, '.') && s.isName(i+2, table) && s.punct(i+3, '.') {
			all = append(all, e.tree.expression(span{i, i + 2}))
		}
	}
	return all
}
