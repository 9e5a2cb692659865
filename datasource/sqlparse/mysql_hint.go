package sqlparse

import (
	"strings"

	"github.com/qiao-tx/qiao/datasource/schema"
)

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
