package sqlparse

import (
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/datasource/schema"
)

// Keywords that tell relations where the names of tables and views stand.
var (
	// listStarts begin a list of relations, in which a comma is followed by another relation.
	listStarts = []string{"FROM", "JOIN", "STRAIGHT_JOIN", "USING", "UPDATE"}
	listEnds   = []string{"SELECT", "WHERE", "SET", "GROUP", "ORDER", "HAVING", "WINDOW", "LIMIT", "RETURNING", "VALUES"}
	// relationPrefixes may stand between a keyword and its relation.
	relationPrefixes = []string{"ONLY", "LATERAL", "IGNORE", "LOW_PRIORITY"}
)

// relations lists the names that may refer to tables or views. It judges by the preceding keywords alone, so it may also
// list other names, such as the column in EXTRACT(YEAR FROM due).
func (s *source) relations() (found []Call) {
	inList := []bool{false} // for each open parenthesis
	expected := false       // whether a relation may begin at the current token
	for i := range s.tokens {
		top := len(inList) - 1
		wasExpected := expected
		expected = false
		switch {
		case s.punct(i, '('):
			expected = wasExpected && !s.beginsJoinColumns(i)
			inList = append(inList, expected)
		case s.punct(i, ')'):
			inList = inList[:max(top, 1)]
		case s.punct(i, ','):
			expected = inList[top]
		case s.punct(i-1, '.'): // This is a name, even if it is spelled like a keyword.
		case s.endsRelations(i):
			inList[top] = false
		case s.isOneOf(i, listStarts):
			// FOR UPDATE, FOR JOIN, ON DUPLICATE KEY UPDATE and IS DISTINCT FROM name no relation.
			expected = !s.word(i-1, "FOR") && !s.word(i-1, "KEY") && !s.word(i-1, "DISTINCT", "FROM")
			inList[top] = inList[top] || expected
		case s.word(i, "INTO"), s.word(i, "TABLE"):
			expected = true
		case s.isOneOf(i, relationPrefixes):
			expected = wasExpected
		case wasExpected:
			if relation, ok := s.relationAt(i); ok && !slices.Contains(found, relation) {
				found = append(found, relation)
			}
		}
	}
	return found
}

// endsRelations reports whether token i ends a list of relations. WITH ORDINALITY and the index hint FOR ORDER BY do not.
func (s *source) endsRelations(i int) bool {
	switch {
	case s.punct(i, ';'), s.word(i, "FOR", "UPDATE"), s.word(i, "FOR", "SHARE"):
		return true
	case s.word(i, "WITH"):
		return s.punct(i-1, '(')
	}
	return s.isOneOf(i, listEnds) && !s.word(i-1, "FOR")
}

// beginsJoinColumns reports whether the parenthesis at token i lists the columns of a join, as in USING (id). In a DELETE,
// USING is followed by relations instead.
func (s *source) beginsJoinColumns(i int) bool {
	return s.word(i-1, "USING") && (s.punct(i+2, ',') || s.punct(i+2, ')'))
}

// relationAt returns the name, perhaps qualified, that begins at token i. ok is false if that is no relation's name.
func (s *source) relationAt(i int) (relation Call, ok bool) {
	relation.Relation = true
	relation.Name, ok = s.name(i)
	last := i
	for ok && s.punct(last+1, '.') {
		last += 2
		relation.Schema = relation.Name
		relation.Name, ok = s.name(last)
	}
	isFunction := s.punct(last+1, '(') && !s.word(i-1, "INTO")
	return relation, ok && !isFunction && !strings.EqualFold(relation.Name, "dual")
}

// Relations lists the names in a function's body or a view's query that may refer to tables or views. ok is false if the
// text cannot be scanned.
func Relations(d schema.Dialect, text string) (relations []Call, ok bool) {
	s, err := scanScript(d, 0, text)
	if err != nil {
		return nil, false
	}
	return s.relations(), true
}

// QueriedRelations is like Relations for a function's body, but returns none unless the body has a query of a table. known is
// false if the body is hidden, cannot be scanned, or runs a procedure or dynamic SQL.
func QueriedRelations(d schema.Dialect, body string) (relations []Call, known bool) {
	s, err := scanScript(d, 0, body)
	if err != nil || len(s.tokens) == 0 {
		return nil, false
	}
	selects, queries := false, false
	for i := range s.tokens {
		if s.isKeywordIn(i, " EXECUTE CALL ") {
			return nil, false
		}
		selects = selects || s.word(i, "SELECT") || s.word(i, "PERFORM")
		queries = queries || selects && s.word(i, "FROM") || s.word(i, "TABLE")
	}
	if !queries {
		return nil, true
	}
	return s.relations(), true
}
