package sqlparse

// Selected is the query of an INSERT … SELECT of MySQL or SQLite.
type Selected struct {
	// Query is its text, which locks what it reads, as the INSERT itself does.
	Query Expr
	// Computed are the columns of its result whose values differ when it runs again, counted
	// from 0; those behind a "*" from the end, the last being -1.
	Computed []int
	// Choice names a clause that may choose other rows when the query runs again, and Once
	// what must not run again; "" if there is none.
	Choice, Once string
}

// Varies reports whether column i of n may have another value when the query runs again.
func (s *Selected) Varies(i, n int) bool {
	for _, computed := range s.Computed {
		if computed == i || computed == i-n {
			return true
		}
	}
	return false
}

// Select finds the query of an INSERT … SELECT. The result is false if it is not where it
// should be.
func (s *Source) Select() (Expr, bool) {
	src := s.src
	begin := -1
	for i, t := range src.tokens {
		query := i
		for src.punct(query, '(') {
			query++
		}
		if t.depth == 0 && (src.word(query, "SELECT") || src.word(query, "WITH")) {
			begin = i
			break
		}
	}
	if begin < 0 {
		return Expr{}, false
	}
	end := len(src.tokens)
	locked := src.punct(begin, '(') // within the parentheses
	for i := begin; i < end; i++ {
		if src.tokens[i].depth != 0 {
			continue
		}
		switch {
		case src.word(i, "ON", "DUPLICATE", "KEY"), src.word(i, "RETURNING") && !src.punct(i-1, '.'):
			end = i
		case src.word(i, "FOR", "UPDATE"), src.word(i, "FOR", "SHARE"), src.word(i, "LOCK", "IN"), src.word(i, "UNION"), src.word(i, "EXCEPT"), src.word(i, "INTERSECT"):
			locked = true // it has a lock, or can have none
		}
	}
	query := src.asChanged(span{begin, end})
	if !locked {
		query.SQL += " LOCK IN SHARE MODE"
	}
	return query, true
}
