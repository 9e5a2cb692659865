package sqlparse

import "strings"

// parserText builds the text that a Grammar gives to its parser.
type parserText struct {
	*source
	// quotedWords and alias are those of the Source.
	quotedWords string
	alias       span

	b strings.Builder
	// paramAt maps the byte offset of each placeholder in b to the position of its argument.
	paramAt map[int]int
}

func (s *Source) newText() *parserText {
	return &parserText{source: s.src, quotedWords: s.quotedWords, alias: s.alias}
}

// write appends SQL that is not part of the statement.
func (t *parserText) write(sql string) { t.b.WriteString(" " + sql + " ") }

// copy appends the tokens of p.
func (t *parserText) copy(p span) {
	for i := p.from; i < p.to; i++ {
		t.copyToken(i)
	}
}

// copyToken appends token i and the whitespace and comments before it, in a form that the parser can read. It returns i + 1.
func (t *parserText) copyToken(i int) int {
	gap := 0
	if i > 0 {
		gap = t.tokens[i-1].end
	}
	t.b.WriteString(t.sql[gap:t.tokens[i].start])
	word := t.bytewise(i) // the token's text, escaped for a parser that does not know double-byte character sets
	switch {
	case i >= t.alias.from && i < t.alias.to: // The parser does not support row aliases.
		word = ""
	case t.tokens[i].kind == tokenParam:
		if t.paramAt == nil {
			t.paramAt = make(map[int]int, t.params)
		}
		t.paramAt[t.b.Len()] = t.tokens[i].param
	case t.tokens[i].kind != tokenWord:
	case t.isCallAt(i):
		if strings.EqualFold(word, "VALUE") { // The parser does not know MariaDB's function VALUE.
			word = "VALUES"
		}
	case t.quotedWords != "" && strings.Contains(t.quotedWords, " "+strings.ToUpper(word)+" "):
		word = "`" + word + "`"
	}
	t.b.WriteString(word)
	return i + 1
}

// isCallAt reports whether token i is the name of a called function, and not the table of an INSERT with a column list.
func (s *source) isCallAt(i int) bool {
	return s.punct(i+1, '(') && !s.punct(i-1, '.') && !s.isOneOf(i-1, []string{"INTO", "INSERT", "REPLACE", "IGNORE"})
}
