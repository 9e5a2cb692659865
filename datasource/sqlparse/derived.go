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
	if d == schema.MySQL {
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

// WithHint adds an optimizer hint for the whole of a MySQL query. It returns any other text as it is.
func WithHint(mode Mode, query, hint string) string {
	at := mainSelectEnd(mode, query)
	if at < 0 {
		return query
	}
	head, rest := query[:at], query[at:]
	if own, ok := strings.CutPrefix(strings.TrimSpace(rest), "/*+"); ok { // the server reads only one such comment
		return head + " /*+ " + hint + " " + own
	}
	return head + " /*+ " + hint + " */" + rest
}

// mainSelectEnd returns the offset behind the first SELECT of a query that is not in its WITH clause, or -1.
func mainSelectEnd(mode Mode, query string) int {
	if bare := strings.TrimLeft(query, "("); strings.HasPrefix(bare, "SELECT ") { // which spares most queries the scan
		return len(query) - len(bare) + len("SELECT")
	}
	if verb := Verb(schema.MySQL, query); verb != "SELECT" && verb != "WITH" {
		return -1
	}
	s, err := scanDerived(schema.MySQL, mode, query)
	if err != nil {
		return -1
	}
	w := walker{source: s}
	for w.acceptPunct('(') {
	}
	if _, _, err := w.withClause(); err != nil {
		return -1
	}
	for w.acceptPunct('(') {
	}
	if !w.word(w.at, "SELECT") {
		return -1
	}
	return s.tokens[w.at].end
}
