package sqlparse

import (
	"github.com/qiao-tx/qiao/datasource/schema"
)

// AssignsNothing reports whether sql begins with an UPDATE that assigns each column to itself, as in SET n = n.
func AssignsNothing(d schema.Dialect, sql string) bool {
	s, err := scanScript(d, 0, sql)
	if err != nil || !s.word(0, "UPDATE") {
		return false
	}
	i := 1
	for i < len(s.tokens) && !s.isTopLevelWord(i, "SET") {
		i++
	}
	for s.assignsItself(i + 1) {
		i += 4 // from SET or a comma to the token after "column = column"
		if !s.punct(i, ',') {
			nextClauses := []string{"WHERE", "ORDER", "LIMIT", "RETURNING"}
			return i == len(s.tokens) || s.punct(i, ';') || s.isOneOf(i, nextClauses)
		}
	}
	return false
}

// assignsItself reports whether the tokens from i on are "column = column".
func (s *source) assignsItself(i int) bool {
	_, named := s.name(i)
	return named && s.punct(i+1, '=') && i+2 < len(s.tokens) && s.text(i) == s.text(i+2)
}
