package sqlparse

import (
	"strings"

	"github.com/qiao-tx/qiao/datasource/schema"
)

// Verb returns the first word of sql in upper case, skipping comments, semicolons and opening parentheses. It returns
// "" if anything else comes first, such as a comment that MySQL may execute. The rest of the text is not scanned.
func Verb(d schema.Dialect, sql string) string {
	for {
		sql = strings.TrimLeft(sql, " \t\r\n\f\v(;")
		end := 0
		for end < len(sql) && isWordByte(sql[end]) {
			end++
		}
		if end > 0 || sql == "" {
			return strings.ToUpper(sql[:end])
		}

		// No word comes next. Skip a comment, and give up on anything else.
		rules, err := dialectOf(d, 0)
		if err != nil {
			return ""
		}
		s := scanner{source: source{dialect: rules, sql: sql}}
		if s.next() != nil || len(s.tokens) > 0 { // a comment leaves no token
			return ""
		}
		sql = sql[s.at:]
	}
}

// verbWords is the number of words that Verbs returns for each statement. Three are needed to recognize "ROLLBACK WORK
// TO".
const verbWords = 3

// Verbs returns up to three leading words of each statement in sql, in upper case and joined by spaces. It omits a
// statement that does not begin with a word, and does not parse the rest of each statement.
//
// The error is ErrSyntax if a quote or comment is not closed. It is ErrUnsupported if sql contains text that only some
// servers execute, such as /*! … */.
func Verbs(d schema.Dialect, sql string) ([]string, error) { return VerbsIn(d, 0, sql) }

// VerbsIn is like Verbs, but scans MySQL text in the given Mode.
func VerbsIn(d schema.Dialect, mode Mode, sql string) ([]string, error) {
	s, err := scanScript(d, mode, sql)
	if err != nil {
		return nil, err
	}
	var verbs, words []string
	endStatement := func() {
		if len(words) > 0 {
			verbs = append(verbs, strings.Join(words, " "))
		}
		words = nil
	}
	onlyWordsSoFar := true // true while the current statement has consisted only of words
	for i, t := range s.tokens {
		switch {
		case t.kind == tokenPunct && s.punct(i, ';'):
			endStatement()
			onlyWordsSoFar = true
		case t.kind != tokenWord:
			onlyWordsSoFar = false
		case onlyWordsSoFar && len(words) < verbWords:
			words = append(words, strings.ToUpper(s.text(i)))
		}
	}
	endStatement()
	return verbs, nil
}
