package sqlparse

import (
	"strings"

	"github.com/qiao-tx/qiao/datasource/schema"
)

// Facts holds properties of a statement that are derived from its tokens alone, in the same way for all dialects.
// Names, strings and comments that look like keywords are not mistaken for them.
type Facts struct {
	// Lock is the top-level locking clause.
	Lock Lock
	// NestedLock is set if a subquery has a locking clause.
	NestedLock bool
	// HasSubquery is set if the statement contains another query anywhere: in SET, WHERE, FROM or RETURNING, in a WITH
	// clause, or as the source of an INSERT. WhereHasSubquery is set if the top-level WHERE contains one.
	HasSubquery, WhereHasSubquery bool
	// Conjuncts is the number of conditions that AND joins in the top-level WHERE, including ANDs in parentheses.
	Conjuncts int
	// WhereDivides is set if the top-level WHERE contains the operator /.
	WhereDivides bool
	// Returned lists the names in the top-level RETURNING clause, with "*" for a star.
	Returned []string
	// ChangesSession is set if an expression assigns a variable, or a query creates a temporary table.
	ChangesSession bool
	// UsesInsertID is set if the statement reads or sets MySQL's LAST_INSERT_ID.
	UsesInsertID bool
	// UsesDefault is set if the statement contains the keyword DEFAULT.
	UsesDefault bool
	// SetsSQLMode is set for a SET statement that mentions MySQL's sql_mode.
	SetsSQLMode bool
}

func (s *source) facts(kind Kind) Facts {
	clauses, _ := s.findClauses(0)
	where := clauses[sectionWhere]
	f := Facts{HasSubquery: s.word(0, "WITH"), Conjuncts: (&walker{source: s}).countConjuncts(where)}
	for i, t := range s.tokens {
		if lock, end := s.lockAt(i); end > i {
			if t.depth == 0 {
				f.Lock = lock
			} else {
				f.NestedLock = true
			}
		}
		inWhere := where.from <= i && i < where.to
		if s.subqueryAt(i, kind) {
			f.HasSubquery = true
			f.WhereHasSubquery = f.WhereHasSubquery || inWhere
		}
		if inWhere && s.punct(i, '/') {
			f.WhereDivides = true
		}
		if returning := clauses[sectionReturning]; returning.from <= i && i < returning.to {
			if name, ok := s.name(i); ok && !s.punct(i+1, '.') {
				f.Returned = append(f.Returned, name)
			} else if s.punct(i, '*') {
				f.Returned = append(f.Returned, "*")
			}
		}
		if s.changesSessionAt(i, kind) {
			f.ChangesSession = true
		}
		if s.isName(i, "last_insert_id") {
			f.UsesInsertID = true
		}
		f.UsesDefault = f.UsesDefault || s.word(i, "DEFAULT")
		if s.isName(i, "sql_mode") && s.word(0, "SET") {
			f.SetsSQLMode = true
		}
	}
	return f
}

// Mentions reports whether sql contains the identifier name, ignoring case. It returns true if the text cannot be
// scanned.
func Mentions(d schema.Dialect, mode Mode, sql, name string) bool {
	rules, err := dialectOf(d, mode)
	if err != nil {
		return true
	}
	s, err := scanAll(rules, sql)
	if err != nil {
		return true
	}
	for i := range s.tokens {
		if s.isName(i, name) {
			return true
		}
	}
	return false
}

// isName reports whether token i is the identifier want, quoted or not, ignoring case.
func (s *source) isName(i int, want string) bool {
	name, ok := s.name(i)
	return ok && strings.EqualFold(name, want)
}

// subqueryAt reports whether a subquery begins at token i. kind is the kind of the
// enclosing statement. The query of an INSERT … SELECT counts as a subquery, and so
// does SQLite's "x IN table".
func (s *source) subqueryAt(i int, kind Kind) bool {
	switch {
	case s.punct(i-1, '.'):
		return false
	case s.word(i, "SELECT"), s.word(i, "TABLE"):
		return s.tokens[i].depth > 0 || kind == Insert
	}
	return s.allowsInTable && s.word(i, "IN") && !s.punct(i+1, '(')
}

// changesSessionAt reports whether token i assigns a user variable, or makes a query create a temporary table.
func (s *source) changesSessionAt(i int, kind Kind) bool {
	if s.userVariables { // MySQL: "@a := …" or "INTO @a"
		return s.punct(i, ':') && s.punct(i+1, '=') || s.word(i, "INTO") && s.punct(i+1, '@')
	}
	// SELECT … INTO a permanent table is refused, so the table is temporary.
	return kind == Read && s.word(i, "INTO") && !s.word(i-1, "AS") && !s.punct(i-1, '.')
}

// countConjuncts returns the value for Facts.Conjuncts. A condition that cannot be
// split at AND, such as "a OR b", counts as one.
func (w *walker) countConjuncts(condition span) (n int) {
	if condition.empty() {
		return 0
	}
	for _, p := range w.conjuncts(condition) {
		if inner := w.withoutParentheses(p); inner != p {
			n += w.countConjuncts(inner)
		} else {
			n++
		}
	}
	return max(n, 1)
}
