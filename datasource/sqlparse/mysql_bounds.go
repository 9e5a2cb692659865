package sqlparse

import "strings"

// This file finds where the expressions, tables and clauses of a MySQL statement end, from the tokens alone.

var (
	// reservedClauseWords begin a clause or a statement, and so end the expression or the list of tables before them.
	reservedClauseWords = strings.Fields("SELECT FROM WHERE HAVING ORDER LIMIT FETCH LOCK INTO UNION EXCEPT SET PROCEDURE UPDATE DELETE")
	joinWords           = strings.Fields("JOIN STRAIGHT_JOIN INNER CROSS NATURAL LEFT RIGHT")
)

// contents returns the span between the parenthesis at token i and its partner.
func (s *source) contents(i int) span { return (&walker{source: s, at: i}).parenthesized() }

// isQuery reports whether the contents of a pair of parentheses are a query, and not an expression or a list of tables.
func (s *source) isQuery(contents span) bool {
	if s.word(contents.from, "WITH") {
		return true
	}
	return contents.to > s.find(contents.from, contents.to, func(i int) bool {
		_, afterLock := s.lockAt(i)
		return afterLock > i || !s.isQualifiedOrVariable(i) && s.isOneOf(i, []string{"SELECT", "TABLE", "UNION", "EXCEPT"})
	})
}

// find returns the index of the first token from i on that is outside of further parentheses, and for which matches is
// true. It returns end if there is none.
func (s *source) find(i, end int, matches func(int) bool) int {
	for first := i; i < end; i++ {
		if s.tokens[i].depth == s.tokens[first].depth && matches(i) {
			return i
		}
	}
	return end
}

// endsClause reports whether token i begins another clause.
func (s *source) endsClause(i int) bool {
	if s.isQualifiedOrVariable(i) || s.word(i-1, "FOR") && !s.word(i, "UPDATE") { // as in USE INDEX FOR ORDER BY
		return false
	}
	_, afterLock := s.lockAt(i)
	beginsQuery := s.punct(i+1, '(') || s.isOneOf(i+1, []string{"SELECT", "TABLE", "VALUES", "ALL", "DISTINCT"})
	return afterLock > i || s.isOneOf(i, reservedClauseWords) || s.beginsLimit(i) || s.word(i, "INTERSECT") && beginsQuery ||
		s.word(i, "GROUP", "BY") || s.word(i, "WINDOW", "", "AS") || s.word(i, "ON", "DUPLICATE", "KEY")
}

func (s *source) beginsLimit(i int) bool {
	return s.word(i, "LIMIT") || s.word(i, "FETCH") || s.word(i, "OFFSET", "", "ROW") || s.word(i, "OFFSET", "", "ROWS")
}

// precedesTable reports whether token i is the comma or JOIN between two tables.
func (s *source) precedesTable(i int) bool {
	isJoin := s.word(i, "JOIN") && !s.word(i-1, "FOR") || s.word(i, "STRAIGHT_JOIN")
	return s.punct(i, ',') || isJoin && !s.isQualifiedOrVariable(i)
}

// endsJoinedTable reports whether token i ends a table or a join condition.
func (s *source) endsJoinedTable(i int) bool {
	isCall := s.punct(i+1, '(') && (s.word(i, "LEFT") || s.word(i, "RIGHT"))
	continuesJoin := s.isOneOf(i, joinWords) && !isCall || s.word(i, "ON") || s.word(i, "USING")
	return s.punct(i, ',') || s.endsClause(i) || continuesJoin && !s.isQualifiedOrVariable(i)
}
