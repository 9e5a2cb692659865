package sqlparse

import (
	"maps"
	"strings"

	"github.com/qiao-tx/qiao/datasource/schema"
)

// scanDerived scans a query that AT has built from the clauses of a Statement.
// Unlike scan, it skips MySQL's executable comments (/*! … */) instead of refusing
// them, because AT may have added some itself when it put locking clauses into
// subqueries.
func scanDerived(d schema.Dialect, mode Mode, query string) (*source, error) {
	rules, err := dialectOf(d, mode)
	if err != nil {
		return nil, err
	}
	if rules.executableComments {
		lenient := *rules
		lenient.scanByFirstByte = maps.Clone(rules.scanByFirstByte)
		lenient.scanByFirstByte['/'] = (*scanner).comment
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
	copiedTo := 0
	for i := 0; i < len(s.tokens); i++ {
		if _, end := s.lockAt(i); end > i {
			kept.WriteString(query[copiedTo:s.tokens[i].start])
			copiedTo = s.tokens[end-1].end
			i = end - 1
		}
	}
	return kept.String() + query[copiedTo:], nil
}

// WithLimit adds a LIMIT clause to a query that has none. limit is the whole clause, and must begin with a space. A
// query that is entirely in parentheses is returned unchanged, because MySQL 8.0 would drop a limit inside them.
func WithLimit(d schema.Dialect, mode Mode, query, limit string) (string, error) {
	s, err := scanDerived(d, mode, query)
	if err != nil {
		return "", err
	}
	whole := span{0, len(s.tokens)}
	clauses, _ := s.findClauses(0)
	w := &walker{source: s}
	inParentheses := w.withoutParentheses(whole) != whole
	hasLimit := !clauses[sectionLimit].empty() || s.indexOfTopLevelWord(0, "FETCH") >= 0
	if whole.empty() || inParentheses || hasLimit {
		return query, nil
	}
	if lock := clauses[sectionLock]; !lock.empty() {
		whole.to = lock.from
	}
	at := s.tokens[whole.to-1].end
	return query[:at] + limit + query[at:], nil
}
