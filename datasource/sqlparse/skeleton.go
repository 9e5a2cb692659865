package sqlparse

import (
	"strings"

	"github.com/qiao-tx/qiao/datasource/schema"
)

// Skeleton reduces a text to its names and operators, so that texts which differ only in their values have the same result. Each
// name has a space on both sides. The skeleton of "(o).n + 1" is " o ). n +". It is "" if the text cannot be scanned.
func Skeleton(d schema.Dialect, mode Mode, text string) string {
	s, err := scanScript(d, mode, text)
	if err != nil {
		return ""
	}
	var b strings.Builder
	for i, t := range s.tokens {
		switch name, isName := s.name(i); {
		case isName:
			b.WriteString(" " + name + " ")
		case t.kind != tokenPunct, s.punct(i, ','), s.punct(i, '('), s.punct(i, ')') && !s.punct(i+1, '.'):
		default:
			b.WriteString(s.text(i))
		}
	}
	return b.String()
}
