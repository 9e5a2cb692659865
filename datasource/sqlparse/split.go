package sqlparse

import (
	"strings"
	"unicode/utf8"

	"github.com/qiao-tx/qiao/datasource/schema"
)

// Split cuts a text into its statements, without the semicolons and what stands between
// them. The errors are those of Parse.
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
		if s.punct(i-2, '-') && s.punct(i-1, '-') { // without the text behind them, they would turn into a comment
			return nil, s.syntaxAt(s.tokens[i-2].start, "a statement ends with --, which begins a comment only before a blank")
		}
		if begin < i {
			statements = append(statements, s.textOf(begin, i))
		}
		begin = i + 1
	}
	return statements, nil
}

// scanScript cuts a text that may hold several statements into tokens.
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

// IsOneStatement reports whether MySQL and MariaDB are certain to read a text as no more than one statement. It is false
// for what only some versions or settings take for a quote or a comment.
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
		case text == "[", strings.Contains(text, "$"): // quotes in sql_mode MSSQL, and from MySQL 8.1 on
			return false
		case s.punct(i-1, '-') && text[0] >= utf8.RuneSelf: // a blank in some character sets, with which -- is a comment
			return false
		}
	}
	return true
}

// FromFirstPlaceholder returns the part of a MySQL text whose quotes an interpolated argument could upset. In doubt, that is all of it.
func FromFirstPlaceholder(sql string) string {
	s, err := scanAll(mysql[0], sql)
	if err != nil || DependsOnMode(sql) {
		return sql
	}
	for _, t := range s.tokens {
		if t.kind == tokenParam {
			return sql[t.start:]
		}
	}
	return sql
}
