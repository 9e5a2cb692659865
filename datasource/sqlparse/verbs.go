package sqlparse

import (
	"strings"

	"github.com/qiao-tx/qiao/datasource/schema"
)

// Verb returns the first word of a text in upper case, behind comments, semicolons and opening parentheses. It is empty
// if something else comes first, such as a comment that MySQL may execute. The rest of the text is not scanned.
func Verb(d schema.Dialect, sql string) string {
	for {
		sql = strings.TrimLeft(sql, " \t\r\n\f\v(;")
		end := 0
		for end < len(sql) && isWordByte(sql[end]) {
			end++
		}
		rules, err := dialectOf(d, 0)
		if end > 0 || sql == "" || err != nil {
			return strings.ToUpper(sql[:end])
		}
		s := scanner{source: source{dialect: rules, sql: sql}}
		if s.next() != nil || len(s.tokens) > 0 { // a comment leaves no token
			return ""
		}
		sql = sql[s.at:]
	}
}

// verbWords is how many words of a statement Verbs gives: "ROLLBACK WORK TO".
const verbWords = 3

// Verbs returns the first three words of each statement of a text, in upper case
// with blanks between them; a statement that does not begin with a word is
// left out. What follows the words is not looked at. The error is ErrSyntax
// when a quote or comment does not end, or ErrUnsupported for text of which it
// depends on the server whether it is executed.
func Verbs(d schema.Dialect, sql string) ([]string, error) { return VerbsIn(d, 0, sql) }

// VerbsIn is Verbs for a session of MySQL that is in a mode.
func VerbsIn(d schema.Dialect, mode Mode, sql string) ([]string, error) {
	s, err := scanScript(d, mode, sql)
	if err != nil {
		return nil, err
	}
	var verbs, words []string
	end := func() {
		if len(words) > 0 {
			verbs = append(verbs, strings.Join(words, " "))
		}
		words = nil
	}
	begins := true // the statement has words only, so far
	for i, t := range s.tokens {
		switch {
		case t.kind == tokenPunct && s.punct(i, ';'):
			end()
			begins = true
		case t.kind != tokenWord:
			begins = false
		case begins && len(words) < verbWords:
			words = append(words, strings.ToUpper(s.text(i)))
		}
	}
	end()
	return verbs, nil
}
