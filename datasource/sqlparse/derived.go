package sqlparse

import (
	"maps"
	"strings"

	"github.com/qiao-tx/qiao/datasource/schema"
)

// scanDerived scans a query that is made of the clauses of a Statement. It passes over the executable comments that these
// may have been given.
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

// WithoutLocks returns a query without its locking clauses and those of its subqueries.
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

// WithLimit adds a LIMIT clause, which begins with a blank, to a query that has none. It leaves one alone that is in
// parentheses as a whole, since MySQL 8.0 would drop a limit within them.
func WithLimit(d schema.Dialect, mode Mode, query, limit string) (string, error) {
	s, err := scanDerived(d, mode, query)
	if err != nil {
		return "", err
	}
	whole := span{0, len(s.tokens)}
	found, _ := s.sections(0)
	if whole.empty() || (&walker{source: s}).unwrapped(whole) != whole || !found[sectionLimit].empty() || s.outerWord(0, "FETCH") >= 0 {
		return query, nil
	}
	if lock := found[sectionLock]; !lock.empty() {
		whole.to = lock.from
	}
	at := s.tokens[whole.to-1].end
	return query[:at] + limit + query[at:], nil
}
