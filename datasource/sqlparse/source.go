package sqlparse

import (
	"slices"
	"strings"
)

// Grammar reduces a statement of a dialect whose parser is in a room of its own, so that a
// program links it only where it is used.
type Grammar func(*Source, *Statement) error

// Source is a statement as a Grammar sees it: the parser judges the statement, and its
// clauses are taken from our tokens, so that the image queries repeat the user's own words.
type Source struct {
	src   *source
	found [sectionCount]span
	// names are the words that Text puts in quotes, and starts the places of the tokens there.
	names  string
	starts []int
	// alias is the clause AS new in an INSERT … VALUES (…) AS new ON DUPLICATE KEY UPDATE.
	alias span
}

func newSource(src *source) *Source {
	found, _ := src.sections(0)
	return &Source{src: src, found: found, alias: src.rowAlias()}
}

// rowAlias finds the name that an INSERT gives its own rows, with the names of their columns.
func (s *source) rowAlias() span {
	if !s.word(0, "INSERT") {
		return span{}
	}
	listed := false
	for i, t := range s.tokens {
		if t.depth > 0 {
			continue
		}
		listed = listed || s.word(i, "VALUES") || s.word(i, "VALUE")
		if s.word(i, "SELECT") {
			return span{}
		}
		if listed && s.punct(i-1, ')') && s.word(i, "AS") {
			end := i + 2
			if s.punct(end, '(') {
				for end++; end < len(s.tokens) && s.tokens[end].depth > 0; end++ {
				}
				end++
			}
			return span{i, min(end, len(s.tokens))}
		}
	}
	return span{}
}

// RowAlias is the name of the rows of an INSERT, "" when they have none, or when their
// columns have names of their own.
func (s *Source) RowAlias() string {
	if s.alias.to-s.alias.from != 2 {
		return ""
	}
	name, _ := s.src.name(s.alias.from + 1)
	return name
}

// Mode is how the session reads quotes.
func (s *Source) Mode() Mode { return s.src.mode }

// Quote makes Text put words in quotes that are keywords to the parser, and names to the
// server. They are given in capitals, with blanks around each.
func (s *Source) Quote(words string) { s.names = words }

// text is the statement up to a token, as the parser has to read it.
func (s *Source) text(end int) string {
	src, done := s.src, 0
	var b strings.Builder
	s.starts = s.starts[:0]
	for i, t := range src.tokens[:end] {
		b.WriteString(src.sql[done:t.start])
		done = t.end
		s.starts = append(s.starts, b.Len())
		if i >= s.alias.from && i < s.alias.to {
			continue // the parser does not know it
		}
		word := src.bytewise(i)
		if strings.EqualFold(word, "VALUE") && s.calls(i) {
			word = "VALUES" // the parser does not know MariaDB's function VALUE
		}
		if s.names != "" && t.kind == tokenWord && !s.calls(i) && strings.Contains(s.names, " "+strings.ToUpper(word)+" ") {
			word = "`" + word + "`"
		}
		b.WriteString(word)
	}
	return b.String()
}

// calls tells that token i names a function, and not the table of an INSERT with columns.
func (s *Source) calls(i int) bool {
	table := s.src.punct(i-1, '.')
	for _, word := range []string{"INTO", "INSERT", "REPLACE", "IGNORE"} {
		table = table || s.src.word(i-1, word)
	}
	return s.src.punct(i+1, '(') && !table
}

// Text is the statement.
func (s *Source) Text() string { return s.text(len(s.src.tokens)) }

// Expressions fills in the text of the values of VALUES that are expressions.
func (s *Source) Expressions(st *Statement) { s.src.expressions(st) }

// IsSelect reports whether it begins with SELECT.
func (s *Source) IsSelect() bool { return s.src.word(0, "SELECT") }

// Clause is a part of a statement.
type Clause = section

// Clauses that a Grammar may ask for.
const (
	Where     = sectionWhere
	OrderBy   = sectionOrder
	Limit     = sectionLimit
	Returning = sectionReturning
	Into      = sectionInto
)

// Has reports whether the statement has a clause, outside of any parentheses.
func (s *Source) Has(c Clause) bool { return !s.found[c].empty() }

// Rows fills in the clauses that choose rows. again tells that the WHERE means the
// same rows when it runs again.
func (s *Source) Rows(st *Statement, again bool) { s.src.rows(st, s.found, again) }

// Returning notes the RETURNING clause, if there is one.
func (s *Source) Returning(st *Statement) { s.src.returning(st, s.found) }

// BeforeReturning is the text in front of the RETURNING clause.
func (s *Source) BeforeReturning() string { return s.text(s.found[sectionReturning].from - 1) }

// OnlyReads tells by its words alone that a query neither writes nor locks rows. All
// that it looks for are reserved words, which name a column only behind a dot.
func (s *Source) OnlyReads() bool {
	first := 0
	for s.src.punct(first, '(') {
		first++
	}
	if !s.src.word(first, "SELECT") && !s.src.word(first, "WITH") && !s.src.word(first, "VALUES") && !s.src.word(first, "TABLE") {
		return false
	}
	for i := range s.src.tokens {
		if s.src.punct(i-1, '.') {
			continue
		}
		call := s.src.punct(i+1, '(') // INSERT() and REPLACE() are functions of texts
		switch {
		case s.src.word(i, "INTO"), s.src.word(i, "UPDATE"), s.src.word(i, "DELETE"),
			!call && (s.src.word(i, "INSERT") || s.src.word(i, "REPLACE")):
			return false
		}
	}
	return true
}

// Lock is the locking clause as written.
func (s *Source) Lock() string { return s.src.expr(s.found[sectionLock]).SQL }

// Param is the position of the argument whose placeholder begins at a byte of the last Text.
func (s *Source) Param(offset int) (int, bool) {
	i, found := slices.BinarySearch(s.starts, offset)
	if !found || s.src.tokens[i].kind != tokenParam {
		return 0, false
	}
	return s.src.tokens[i].param, true
}
