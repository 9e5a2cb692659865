package sqlparse

import (
	"maps"
	"strings"

	"github.com/qiao-tx/qiao/datasource/schema"
)

// scanDerived scans a query that AT has built from the clauses of a Statement. Unlike scan, it skips MySQL's executable
// comments instead of refusing them, because asChanged may have added some.
func scanDerived(d schema.Dialect, mode Mode, query string) (*source, error) {
	rules, err := dialectOf(d, mode)
	if err != nil {
		return nil, err
	}
	if rules.executableComments {
		lenient := *rules
		lenient.begins = maps.Clone(rules.begins)
		lenient.begins['/'] = (*scanner).comment
		rules = &lenient
	}
	return scanAll(rules, query)
}

// WithoutLocks removes all locking clauses from a query and its subqueries.
func WithoutLocks(d schema.Dialect, mode Mode, query string) (string, error) {
	s, err := scanDerived(d, mode, query)
	if err != nil {
		return "", err
	}
	var kept strings.Builder
	done := 0
	for i := 0; i < len(s.tokens); i++ {
		if _, end := s.lockAt(i); end > i {
			kept.WriteString(query[done:s.tokens[i].start])
			done = s.tokens[end-1].end
			i = end - 1
		}
	}
	return kept.String() + query[done:], nil
}

// WithLimit adds a LIMIT clause to a query that has none. limit is the whole clause, and must begin with a space. A
// query that is entirely in parentheses is returned unchanged, because MySQL 8.0 would drop a limit inside them.
func WithLimit(d schema.Dialect, mode Mode, query, limit string) (string, error) {
	s, err := scanDerived(d, mode, query)
	if err != nil {
		return "", err
	}
	whole := span{0, len(s.tokens)}
	found, _ := s.sections(0)
	w := &walker{source: s}
	inParentheses := w.unwrapped(whole) != whole
	hasLimit := !found[sectionLimit].empty() || s.outerWord(0, "FETCH") >= 0
	if whole.empty() || inParentheses || hasLimit {
		return query, nil
	}
	if lock := found[sectionLock]; !lock.empty() {
		whole.to = lock.from
	}
	at := s.tokens[whole.to-1].end
	return query[:at] + limit + query[at:], nil
}
