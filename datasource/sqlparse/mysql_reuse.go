package sqlparse

import (
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/datasource/schema"
)

var (
	// typingWords belong to expressions whose type MySQL derives from the values of placeholders.
	typingWords = strings.Fields("CASE DIV EXCEPT INTERSECT INTERVAL MOD UNION")
	// statelessCalls may stand before a parenthesis with placeholders: keywords, and a function that takes only texts.
	statelessCalls = strings.Fields("AND CONCAT EXISTS FROM IN JOIN NOT ON OR ROW SELECT VALUE VALUES WHERE")
)

// IsReusable reports whether a prepared statement of MySQL or MariaDB is unaffected by the texts that were its earlier
// arguments. That holds for assignments and comparisons, and for arithmetic as long as the texts are numbers of one form,
// which the caller must see to. In other expressions MySQL keeps the type that it has found in a text, and MariaDB's JSON
// functions return NULL ever after one was invalid.
func IsReusable(sql string) bool {
	for _, mode := range modesFor(schema.MySQL, sql) {
		s, err := scanAll(mysql[mode], sql)
		if err != nil || s.mayKeepState() {
			return false
		}
	}
	return true
}

// Operands returns the zero-based positions of the placeholders that stand next to an arithmetic operator, in any mode
// of MySQL in which the statement can be read.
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

func (s *source) isOperand(i int) bool {
	before, after := i-1, i+1
	for s.punct(before, '(') {
		before--
	}
	for s.punct(after, ')') {
		after++
	}
	return slices.ContainsFunc([]byte("+-*/%"), func(operator byte) bool { return s.punct(before, operator) || s.punct(after, operator) })
}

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

func (s *source) isStatefulCall(i int) bool {
	_, named := s.name(i)
	return named && !s.listsColumns(i) && !s.isOneOf(i, statelessCalls)
}
