package sqlparse

import (
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/datasource/schema"
)

// evaluatingVerbs begin the statements that call the functions which they name. DDL and GRANT only refer to functions.
var evaluatingVerbs = []string{"SELECT", "WITH", "VALUES", "SET", "DO", "INSERT", "REPLACE", "UPDATE", "DELETE", "MERGE"}

// EvaluatedCalls lists the functions that running sql would call directly, except for the most common built-in ones. It
// returns nil if sql cannot be scanned. A text without such calls is usually recognized without tokenizing it.
func EvaluatedCalls(d schema.Dialect, sql string) (calls []Call) {
	if !mayCall(sql) {
		return nil
	}
	statements := []string{sql}
	if strings.Contains(sql, ";") {
		statements, _ = Split(d, 0, sql)
	}
	for _, statement := range statements {
		verb := Verb(d, statement)
		if verb == "CREATE" && !createsTable(d, statement) {
			break // The following statements may be the body of a trigger or routine.
		}
		if slices.Contains(evaluatingVerbs, verb) {
			_, more := Body(d, statement)
			calls = append(calls, more...)
		}
	}
	return calls
}

// createsTable reports whether a CREATE statement creates a table.
func createsTable(d schema.Dialect, statement string) bool {
	verbs, _ := Verbs(d, statement)
	return len(verbs) > 0 && strings.Contains(verbs[0], "TABLE")
}

// mayCall returns false if each opening parenthesis in sql follows an operator or a word of keywordsAndBuiltins.
func mayCall(sql string) bool {
	for {
		before, after, found := strings.Cut(sql, "(")
		if !found {
			return false
		}
		sql = after
		before = strings.TrimRight(before, " \t") // A line break stays, because it may end a comment.
		start := len(before)
		for start > 0 && (isWordByte(before[start-1]) || before[start-1] == '.') {
			start--
		}
		afterOperator := before == "" || strings.IndexByte(",=<>+-*", before[len(before)-1]) >= 0
		if !afterOperator && !isFrequentFold(before[start:]) {
			return true
		}
	}
}

// isFrequentFold is like IsFrequent, for a word in any case. It does not allocate.
func isFrequentFold(word string) bool {
	var lower [32]byte
	n := copy(lower[:], word)
	for i, c := range lower[:n] {
		if 'A' <= c && c <= 'Z' {
			lower[i] = c + 'a' - 'A'
		}
	}
	return keywordsAndBuiltins[string(lower[:n])]
}
