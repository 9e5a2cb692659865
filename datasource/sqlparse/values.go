package sqlparse

import (
	"strings"

	"github.com/qiao-tx/qiao/datasource/schema"
)

// WithoutValues returns sql in a form that is suitable for logs. Comments are removed, and each literal, placeholder or
// list of them becomes a single "?". So the result is the same for all runs of a statement, and reveals no data. It is
// empty if the text cannot be scanned.
func WithoutValues(d schema.Dialect, mode Mode, sql string) string {
	s, err := scanScript(d, mode, sql)
	if err != nil {
		return ""
	}
	return s.withoutValues()
}

func (s *source) withoutValues() string {
	var b strings.Builder
	for i, t := range s.tokens {
		// Of a list such as "1, 2, 3", keep only the first value.
		if s.isCommaBetweenValues(i) || s.isCommaBetweenValues(i-1) {
			continue
		}
		if i > 0 && s.tokens[i-1].end < t.start {
			b.WriteByte(' ')
		}
		if s.isValue(i) {
			b.WriteByte('?')
		} else {
			b.WriteString(s.text(i))
		}
	}
	return b.String()
}

func (s *source) isCommaBetweenValues(i int) bool {
	return s.isValue(i-1) && s.punct(i, ',') && s.isValue(i+1)
}

// isValue reports whether token i is a string, a number or a placeholder.
func (s *source) isValue(i int) bool {
	if i < 0 || i >= len(s.tokens) {
		return false
	}
	kind := s.tokens[i].kind
	return kind == tokenString || kind == tokenNumber || kind == tokenParam
}
