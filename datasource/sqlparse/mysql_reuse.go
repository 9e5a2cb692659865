package sqlparse

import (
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/datasource/schema"
)

var (
	// typingWords are the keywords of expressions whose type MySQL derives from the values of placeholders.
	typingWords = strings.Fields("CASE DIV EXCEPT INTERSECT INTERVAL MOD UNION")
	// statelessCalls are the words that may safely precede parentheses with placeholders: keywords, and CONCAT, which
	// takes only strings.
	statelessCalls = strings.Fields("AND CONCAT EXISTS FROM IN JOIN NOT ON OR ROW SELECT VALUE VALUES WHERE")
)

// IsReusable reports whether a prepared statement of MySQL or MariaDB can be cached, because string arguments of
// earlier executions cannot affect later executions.
//
// That is true for assignments and comparisons. It is also true for arithmetic, provided that the strings are always
// numbers of the same form, such as all integers. The caller must ensure that; see Operands.
//
// In other expressions, MySQL keeps the type that it inferred from an earlier string. MariaDB's JSON functions keep
// returning NULL once an argument was invalid.
func IsReusable(sql string) bool {
	for _, mode := range modesFor(schema.MySQL, sql) {
		s, err := scanAll(mysql[mode], sql)
		if err != nil || s.mayKeepState() {
			return false
		}
	}
	return true
}

// Operands returns the zero-based positions of the placeholders that are next to an arithmetic operator. It combines
// the results for all MySQL modes in which the statement can be scanned.
func Operands(sql string) map[int]bool {
	operands := map[int]bool{}
	for _, mode := range modesFor(schema.MySQL, sql) {
		s, err := scanAll(mysql[mode], sql)
		if err != nil {
			continue
		}
		for i, t := range s.tokens {
			if t.kind == tokenParam && s.isOperand(i) {
				operands[t.param] = true
			}
		}
	}
	return operands
}

// isOperand reports whether an arithmetic operator is next to token i, ignoring any parentheses around the token.
func (s *source) isOperand(i int) bool {
	before := i - 1
	for s.punct(before, '(') {
		before--
	}
	after := i + 1
	for s.punct(after, ')') {
		after++
	}
	isAdjacent := func(operator byte) bool { return s.punct(before, operator) || s.punct(after, operator) }
	return slices.ContainsFunc([]byte("+-*/%"), isAdjacent)
}

// mayKeepState reports whether the statement contains one of the typingWords, or a placeholder among the arguments of a
// function. See IsReusable.
func (s *source) mayKeepState() bool {
	// inCall says for each open parenthesis whether it is within the arguments of a function.
	inCall := []bool{false}
	for i, t := range s.tokens {
		inCall = inCall[:t.depth+1]
		switch {
		case s.isOneOf(i, typingWords), t.kind == tokenParam && inCall[t.depth]:
			return true
		case s.punct(i, '('):
			inCall = append(inCall, inCall[t.depth] || s.isStatefulCall(i-1))
		}
	}
	return false
}

// isStatefulCall reports whether token i, which precedes a parenthesis, names a function that is not in statelessCalls.
func (s *source) isStatefulCall(i int) bool {
	_, named := s.name(i)
	return named && !s.listsColumns(i) && !s.isOneOf(i, statelessCalls)
}
