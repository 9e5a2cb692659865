package sqlparse

// Selected describes the query of an INSERT … SELECT on MySQL or SQLite. AT may have to run that query separately to
// learn which rows are inserted, so Selected also records which parts could give a different result the second time.
type Selected struct {
	// Query is the query's SQL. It locks the rows that it reads, as the INSERT itself does.
	Query Expr
	// Computed lists the result columns whose values may differ when the query runs again. Positions count from 0.
	// Columns after a "*" count from the end instead, so that the last column is -1.
	Computed []int
	// Choice names a clause that may select different rows when the query runs again, such as "LIMIT". Once names a
	// construct that must not run twice, such as "RAND()". Both are for error messages, and are empty if there is no
	// such construct.
	Choice, Once string
}

// Varies reports whether column i, of a result with n columns, may have a different value when the query runs again.
func (s *Selected) Varies(i, n int) bool {
	for _, computed := range s.Computed {
		if computed == i || computed == i-n {
			return true
		}
	}
	return false
}

// Select returns the query of an INSERT … SELECT, with locking clauses added so that it reads the same rows as the
// INSERT. It returns false if it cannot locate the query.
func (s *Source) Select() (Expr, bool) {
	src := s.src
	// The query begins at the first top-level token that is SELECT or WITH, or that
	// opens parentheses around one of them.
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
	for i := begin; i < end; i++ {
		if src.isTopLevelWord(i, "ON", "DUPLICATE", "KEY") || src.isTopLevelWord(i, "RETURNING") && !src.punct(i-1, '.') {
			end = i
		}
	}
	return src.withLockingQueries(span{begin, end}, true /* isQuery */), true
}
