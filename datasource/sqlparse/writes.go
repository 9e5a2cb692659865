package sqlparse

import (
	"regexp"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/datasource/schema"
)

var anyWriteWord = regexp.MustCompile(`(?i)\b(` + strings.Join(writeWords, "|") + `)\b`)

// Writes reports whether sql may change rows, judging by its keywords. It ignores DDL, and any changes that stored
// functions make.
func Writes(d schema.Dialect, sql string) bool {
	verbs, err := Verbs(d, sql)
	if err != nil {
		return anyWriteWord.MatchString(sql)
	}
	if Verb(d, sql) == "WITH" {
		verbs = append(verbs, "WITH") // Verbs omits a statement that begins with a parenthesis.
	}
	for _, verb := range verbs {
		word, rest, _ := strings.Cut(verb, " ")
		// These statements run other code, which is only searched for a word such as
		// INSERT.
		runsAnother := word == "DO" || word == "ANALYZE" || strings.HasPrefix(verb, "SET STATEMENT ") ||
			word == "EXPLAIN" && strings.Contains(strings.ToUpper(sql), "ANALYZE")
		switch {
		case slices.Contains(writeWords, word), word == "LOAD", word == "COPY":
			return true
		case word == "CREATE" && !strings.Contains(rest, "TABLE"):
			return false // the following statements may be the body of a trigger or routine
		case runsAnother && anyWriteWord.MatchString(sql):
			return true
		case word == "WITH":
			if writes, _ := Body(d, sql); writes {
				return true
			}
		}
	}
	return false
}
