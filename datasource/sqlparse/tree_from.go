package sqlparse

import "strings"

// This file parses the lists of tables of a Tree.

// joinKeywords lists the words that may precede JOIN.
const joinKeywords = " INNER CROSS LEFT RIGHT FULL OUTER NATURAL "

var outerJoins = map[string]JoinKind{"LEFT": LeftJoin, "RIGHT": RightJoin, "FULL": FullJoin}

// joinAt reports whether a comma or the keywords of a join begin at token i, and returns the index after them.
func (t *Tree) joinAt(i int) (end int, ok bool) {
	s := t.src
	if s.punct(i, ',') {
		return i + 1, true
	}
	end = i
	for s.isKeywordIn(end, joinKeywords) {
		end++
	}
	return end + 1, s.isKeywordIn(end, " JOIN STRAIGHT_JOIN ") && !s.word(end-1, "FOR") // not the index hint FOR JOIN
}

// fromItems parses a list of joined items. It adds the subqueries of their conditions and arguments to b.
func (t *Tree) fromItems(b *QueryBlock, p span) (items []*FromItem) {
	s := t.src
	for operator := (span{}); !p.empty(); {
		end := t.find(p, func(i int) bool { _, ok := t.joinAt(i); return ok })
		item := t.fromItem(b, span{p.from, end})
		for i := operator.from; i < operator.to; i++ {
			item.Natural = item.Natural || s.word(i, "NATURAL")
			item.Join = max(item.Join, outerJoins[strings.ToUpper(s.text(i))])
		}
		items = append(items, item)
		if end == p.to {
			break
		}
		p.from, _ = t.joinAt(end)
		operator = span{end, p.from}
	}
	return items
}

// fromItem parses one item with its alias and its join condition.
func (t *Tree) fromItem(b *QueryBlock, p span) *FromItem {
	s := t.src
	item := &FromItem{}
	isCondition := func(i int) bool { return t.keyword(i, "ON") || t.keyword(i, "USING") && s.punct(i+1, '(') }
	condition := span{t.find(p, isCondition), p.to}
	switch {
	case condition.empty():
	case t.find(span{condition.from + 1, p.to}, isCondition) < p.to:
		// In "a LEFT JOIN b JOIN c ON … ON …", the joins are nested without parentheses. Assume nothing about them.
		item.Join = FullJoin
	case s.word(condition.from, "ON"):
		item.On = t.conjuncts(span{condition.from + 1, p.to})
	default:
		for _, column := range t.split(t.inside(condition.from + 1)) {
			name, _ := s.name(column.from)
			item.Using = append(item.Using, name)
		}
	}
	t.addSubqueries(b, condition)
	p.to = condition.from

	start := p.from
	for ; !p.empty() && s.isKeywordIn(p.from, " LATERAL ONLY LOW_PRIORITY IGNORE "); p.from++ {
		item.Lateral = item.Lateral || s.word(p.from, "LATERAL")
		item.Modified = true
	}
	switch {
	case p.empty():
		return item
	case s.punct(p.from, '(') && t.beginsQuery(t.inside(p.from)):
		item.Query = t.compound(t.inside(p.from))
		p.from = t.next(p.from)
	case s.punct(p.from, '(') && s.tokens[p.from].depth < maxNesting:
		item.Joined = t.fromItems(b, t.inside(p.from))
		p.from = t.next(p.from)
	default:
		p.from = t.tableName(item, p.from)
		if isDual := s.updatesJoins && s.word(start, "DUAL"); isDual || p.from < p.to && s.punct(p.from, '(') { // or a function
			item.Schema, item.Table = "", ""
			t.addSubqueries(b, p)
			if !isDual {
				arguments := t.inside(p.from)
				arguments.to = t.find(arguments, func(i int) bool { return t.keyword(i, "COLUMNS") })
				item.Arguments = t.expression(arguments)
			}
			p.from = t.find(p, func(i int) bool { return !s.punct(i, '(') })
		}
	}
	t.alias(item, p)
	item.Reference = t.expression(span{start, p.to})
	return item
}

// tableName parses the possibly qualified name at token i into item, and returns the index after it.
func (t *Tree) tableName(item *FromItem, i int) (end int) {
	s := t.src
	item.Table, _ = s.name(i)
	for ; s.punct(i+1, '.'); i += 2 {
		item.Schema = item.Table
		item.Table, _ = s.name(i + 2)
	}
	return i + 1
}

// tableOptions lists the words that begin an option of a table, and so are no alias.
const tableOptions = " USE FORCE IGNORE PARTITION TABLESAMPLE INDEXED NOT FOR WITH "

// alias parses the tokens between an item and its join condition.
func (t *Tree) alias(item *FromItem, p span) {
	s := t.src
	for i := p.from; i < p.to; i = t.next(i) {
		name, isName := s.name(i)
		mayBeAlias := s.word(i-1, "AS") || s.word(i-1, "ORDINALITY") || (i == p.from || s.punct(i-1, ')')) && !s.isKeywordIn(i, tableOptions)
		switch {
		case s.word(i, "AS"):
		case isName && mayBeAlias && item.Alias == "":
			item.Alias = name
			item.Renamed = i+1 < p.to && s.punct(i+1, '(')
		default:
			item.Modified = true
		}
	}
}
