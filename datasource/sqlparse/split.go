package sqlparse

import (
	"strings"
	"unicode/utf8"

	"github.com/qiao-tx/qiao/datasource/schema"
)

// Split splits a text into its statements. It drops the semicolons, and the comments and whitespace around each
// statement. It returns the same kinds of error as Parse.
func Split(d schema.Dialect, mode Mode, sql string) ([]string, error) {
	s, err := scanScript(d, mode, sql)
	if err != nil {
		return nil, err
	}
	var statements []string
	begin := 0
	for i := range len(s.tokens) + 1 {
		if i < len(s.tokens) && !s.punct(i, ';') {
			continue
		}
		if s.punct(i-2, '-') && s.punct(i-1, '-') {
			// Once the following text is cut off, the two minus signs would become a comment.
			return nil, s.syntaxAt(s.tokens[i-2].start, "a statement ends with --, which begins a comment only before a blank")
		}
		if begin < i {
			statements = append(statements, s.textOf(begin, i))
		}
		begin = i + 1
	}
	return statements, nil
}

// scanScript tokenizes a text that may hold several statements.
func scanScript(d schema.Dialect, mode Mode, sql string) (*source, error) {
	rules, err := dialectOf(d, mode)
	if err != nil {
		return nil, err
	}
	s, err := scanAll(rules, sql)
	if err != nil {
		return nil, err
	}
	return s, s.checkCharsetChanges()
}

// IsOneStatement reports whether MySQL and MariaDB are certain to read sql as at most one statement. It returns false
// if sql contains characters that only some versions or settings treat as a quote or a comment.
func IsOneStatement(mode Mode, sql string) bool {
	s, err := scanAll(mysql[mode], sql)
	if err != nil {
		return false
	}
	for i, t := range s.tokens {
		if t.kind == tokenString || t.kind == tokenQuoted {
			continue
		}
		switch text := s.text(i); {
		case text == ";" && i < len(s.tokens)-1:
			return false
		case text == "[", strings.Contains(text, "$"): // [ is a quote in sql_mode MSSQL, and $ is one from MySQL 8.1 on.
			return false
		case s.punct(i-1, '-') && text[0] >= utf8.RuneSelf:
			// The byte is a space in some character sets, and would then make -- a comment.
			return false
		}
	}
	return true
}

// FromFirstPlaceholder returns a MySQL text from its first placeholder on. This is the part whose quoting a badly
// escaped, interpolated argument could change. If the first placeholder cannot be located with certainty, it returns
// the whole text.
func FromFirstPlaceholder(sql string) string {
	s, err := scanAll(mysql[0], sql)
	if err != nil {
		return sql
	}
	if DependsOnMode(sql) {
		return sql
	}
	for _, t := range s.tokens {
		if t.kind == tokenParam {
			return sql[t.start:]
		}
	}
	return sql
}
