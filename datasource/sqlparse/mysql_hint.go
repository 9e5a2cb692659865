package sqlparse

import (
	"strings"

	"github.com/qiao-tx/qiao/datasource/schema"
)

// WithHint adds an optimizer hint to the main SELECT of a MySQL query. Text that is not a query is returned unchanged.
func WithHint(mode Mode, query, hint string) string {
	at := mainSelectEnd(mode, query)
	if at < 0 {
		return query
	}
	head := query[:at]
	rest := query[at:]
	if existingHints, ok := strings.CutPrefix(strings.TrimSpace(rest), "/*+"); ok {
		// Merge with the existing hints, because the server reads only one hint comment.
		return head + " /*+ " + hint + " " + existingHints
	}
	return head + " /*+ " + hint + " */" + rest
}

// mainSelectEnd returns the byte offset after the first SELECT keyword outside of the WITH clause, or -1 if there is
// none.
func mainSelectEnd(mode Mode, query string) int {
	if bare := strings.TrimLeft(query, "("); strings.HasPrefix(bare, "SELECT ") {
		// fast path, which avoids scanning most queries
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
	w.skipOpeningParentheses()
	if _, _, err := w.parseWithClause(); err != nil {
		return -1
	}
	w.skipOpeningParentheses()
	if !w.word(w.at, "SELECT") {
		return -1
	}
	return s.tokens[w.at].end
}
