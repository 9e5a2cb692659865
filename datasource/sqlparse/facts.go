package sqlparse

import (
	"strings"

	"github.com/qiao-tx/qiao/datasource/schema"
)

// Facts are what the tokens of a statement show in every grammar. Names, strings and comments that look like keywords
// do not count.
type Facts struct {
	// Lock is the statement's own locking clause. NestedLock reports whether a subquery has one.
	Lock       Lock
	NestedLock bool
	// HasSubquery reports whether it contains another query anywhere: in SET, WHERE, FROM or RETURNING, in a WITH
	// clause, or as the source of an INSERT. WhereHasSubquery reports the same of its own WHERE.
	HasSubquery, WhereHasSubquery bool
	// Conjuncts counts the conditions that AND joins in its own WHERE, also within parentheses.
	Conjuncts int
	// WhereDivides reports whether its own WHERE has the operator /.
	WhereDivides bool
	// Returned are the names within its own RETURNING, and "*" for a star.
	Returned []string
	// ChangesSession reports whether an expression assigns a variable, or a query makes a temporary table.
	ChangesSession bool
	// UsesInsertID reports whether it reads or sets MySQL's LAST_INSERT_ID.
	UsesInsertID bool
	// SetsSQLMode reports whether it is a SET that names MySQL's sql_mode.
	SetsSQLMode bool
}

func (s *source) facts(kind Kind) Facts {
	found, _ := s.sections(0)
	where := found[sectionWhere]
	f := Facts{HasSubquery: s.word(0, "WITH"), Conjuncts: (&walker{source: s}).countConjuncts(where)}
	for i, t := range s.tokens {
		if lock, end := s.lockAt(i); end > i && t.depth == 0 {
			f.Lock = lock
		} else if end > i {
			f.NestedLock = true
		}
		inWhere := where.from <= i && i < where.to
		if s.subqueryAt(i, kind) {
			f.HasSubquery = true
			f.WhereHasSubquery = f.WhereHasSubquery || inWhere
		}
		f.WhereDivides = f.WhereDivides || inWhere && s.punct(i, '/')
		if returning := found[sectionReturning]; returning.from <= i && i < returning.to {
			if name, ok := s.name(i); ok && !s.punct(i+1, '.') {
				f.Returned = append(f.Returned, name)
			} else if s.punct(i, '*') {
				f.Returned = append(f.Returned, "*")
			}
		}
		f.ChangesSession = f.ChangesSession || s.changesSessionAt(i, kind)
		f.UsesInsertID = f.UsesInsertID || s.isName(i, "last_insert_id")
		f.SetsSQLMode = f.SetsSQLMode || s.isName(i, "sql_mode") && s.word(0, "SET")
	}
	return f
}

// Mentions reports whether a text has a name, in any letter case. One that cannot be read may have any.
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

// isName reports whether token i is that name, in any letter case and with or without quotes.
func (s *source) isName(i int, want string) bool {
	name, ok := s.name(i)
	return ok && strings.EqualFold(name, want)
}

// subqueryAt reports whether a query within a statement of that kind begins at token i.
func (s *source) subqueryAt(i int, kind Kind) bool {
	switch {
	case s.punct(i-1, '.'):
		return false
	case s.word(i, "SELECT"), s.word(i, "TABLE"):
		return s.tokens[i].depth > 0 || kind == Insert
	}
	return s.inTable && s.word(i, "IN") && !s.punct(i+1, '(')
}

func (s *source) changesSessionAt(i int, kind Kind) bool {
	if s.userVariables {
		return s.punct(i, ':') && s.punct(i+1, '=') || s.word(i, "INTO") && s.punct(i+1, '@')
	}
	return kind == Read && s.word(i, "INTO") && !s.word(i-1, "AS") && !s.punct(i-1, '.') // a lasting table is refused
}

func (w *walker) countConjuncts(condition span) (n int) {
	if condition.empty() {
		return 0
	}
	for _, p := range w.conjuncts(condition) {
		if inner := w.unwrapped(p); inner != p {
			n += w.countConjuncts(inner)
		} else {
			n++
		}
	}
	return max(n, 1)
}
