package sqlparse

// This file parses the blocks of a Tree that are not queries.

// otherBlock parses a write, or any other statement that is no query.
func (t *Tree) otherBlock(p span) *QueryBlock {
	s := t.src
	switch {
	case s.word(p.from, "INSERT"), s.word(p.from, "REPLACE"):
		return t.insertBlock(p)
	case s.word(p.from, "UPDATE"), s.word(p.from, "DELETE"):
		return t.changeBlock(p)
	case s.word(p.from, "MERGE"):
		return t.mergeBlock(p)
	}
	// A statement such as CREATE TEMPORARY TABLE … AS ends with a query.
	b := &QueryBlock{Kind: Local}
	query := span{t.find(p, func(i int) bool { return s.word(i, "SELECT") || s.word(i, "AS", "TABLE") || s.word(i, "AS", "WITH") }), p.to}
	t.addSubqueries(b, span{p.from, query.from})
	if s.word(query.from, "AS") {
		query.from++
	}
	if !query.empty() {
		b.Subqueries = append(b.Subqueries, t.compound(query))
	}
	return b
}

// afterModifiers returns the index of the token after the verb of the write p, and after its options.
func (t *Tree) afterModifiers(p span) int {
	i := p.from + 1
	for i < p.to && (t.src.isKeywordIn(i, " LOW_PRIORITY HIGH_PRIORITY DELAYED QUICK IGNORE INTO OR ") || t.src.word(i-1, "OR")) {
		i++
	}
	return i
}

func (t *Tree) changeBlock(p span) *QueryBlock {
	b := &QueryBlock{Kind: Update}
	clauses := t.clauses(span{t.afterModifiers(p), p.to})
	from := []span{clauses[""], clauses["FROM"]}
	if t.src.word(p.from, "DELETE") {
		b.Kind = Delete
		from = []span{clauses["FROM"], clauses["USING"]}
		if t.src.updatesJoins && !from[1].empty() { // MySQL repeats the targets after USING.
			from = from[1:]
		}
	}
	t.fillClauses(b, p, clauses, from...)
	b.Set = t.assignments(clauses["SET"])
	b.Returning = t.expression(clauses["RETURNING"])
	// In a join, MySQL can change any of the tables. None then counts as locked.
	if len(b.From) == 1 || len(b.From) > 1 && !t.src.updatesJoins {
		b.From[0].Locked = true
	}
	return b
}

// mergeBlock describes a MERGE as a join of its source with its table.
func (t *Tree) mergeBlock(p span) *QueryBlock {
	b := &QueryBlock{Kind: Update}
	using := t.find(p, func(i int) bool { return t.keyword(i, "USING") })
	when := t.find(p, func(i int) bool { return t.keyword(i, "WHEN", "MATCHED") || t.keyword(i, "WHEN", "NOT", "MATCHED") })
	b.From = t.fromItems(b, span{using + 1, when})
	target := t.fromItem(b, span{t.afterModifiers(p), using})
	target.Join = FullJoin
	if len(b.From) == 1 && t.find(p, func(i int) bool { return t.keyword(i, "BY", "SOURCE") }) == p.to {
		target.Join = LeftJoin
		target.On, b.From[0].On = b.From[0].On, nil
	}
	b.From = append(b.From, target)
	t.addSubqueries(b, span{when, p.to})
	return b
}

func (t *Tree) insertBlock(p span) *QueryBlock {
	s := t.src
	b := &QueryBlock{Kind: Insert, Into: &FromItem{}}
	p.from = t.tableName(b.Into, t.afterModifiers(p))
	beginsTail := func(i int) bool {
		return t.keyword(i, "ON", "CONFLICT") || t.keyword(i, "ON", "DUPLICATE") || t.keyword(i, "RETURNING")
	}
	tail := span{t.find(p, beginsTail), p.to}
	source := span{t.find(span{p.from, tail.from}, func(i int) bool {
		return s.isKeywordIn(i, " SELECT WITH VALUES VALUE TABLE SET ") || s.punct(i, '(') && t.beginsQuery(t.inside(i))
	}), tail.from}
	if open := t.find(span{p.from, source.from}, func(i int) bool { return s.punct(i, '(') && !s.word(i-1, "PARTITION") }); open < source.from {
		for _, column := range t.split(t.inside(open)) {
			name, _ := s.name(column.to - 1)
			b.Columns = append(b.Columns, name)
		}
	}
	if s.word(source.from, "VALUE") && !s.punct(source.from+1, '(') { // OVERRIDING SYSTEM VALUE
		source.from++
	}
	switch {
	case source.empty():
	case s.word(source.from, "SET"):
		row := &QueryBlock{Kind: Read, Rows: [][]Expression{nil}}
		for _, a := range t.assignments(span{source.from + 1, source.to}) {
			b.Columns = append(b.Columns, a.Column)
			row.Rows[0] = append(row.Rows[0], a.Value)
		}
		t.addSubqueries(row, source)
		b.Source = &Compound{Blocks: []*QueryBlock{row}}
	case s.word(source.from, "VALUE"):
		b.Source = &Compound{Blocks: []*QueryBlock{t.queryBlock(source)}}
	default:
		b.Source = t.compound(source)
	}

	if update := t.find(tail, func(i int) bool { return s.word(i, "DO", "UPDATE") || s.word(i, "KEY", "UPDATE") }); update < tail.to {
		clauses := t.clauses(span{update + 2, tail.to})
		b.Set = append(t.assignments(clauses[""]), t.assignments(clauses["SET"])...)
	}
	t.addSubqueries(b, tail)
	return b
}

// assignments parses a list such as "a = 1, t.b = 2". The columns of "(a, b) = …" get empty values.
func (t *Tree) assignments(p span) (all []Assignment) {
	s := t.src
	for _, part := range t.split(p) {
		equals := t.find(part, func(i int) bool { return s.punct(i, '=') })
		if name, ok := s.name(equals - 1); ok && equals < part.to {
			all = append(all, Assignment{name, t.expression(span{equals + 1, part.to})})
			continue
		}
		for i := part.from; i < equals; i++ {
			if name, ok := s.name(i); ok {
				all = append(all, Assignment{Column: name})
			}
		}
	}
	return all
}
