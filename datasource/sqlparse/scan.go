package sqlparse

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/qiao-tx/qiao/datasource/schema"
)

// tokenKind classifies a token. Each byte of punctuation is a separate token, so ">=" is two tokens.
type tokenKind uint8

const (
	tokenWord   tokenKind = iota + 1 // a keyword or a bare identifier
	tokenQuoted                      // a quoted identifier
	tokenString                      // a string literal
	tokenNumber
	tokenParam // a positional placeholder
	tokenPunct
)

// token is one token of a statement. Comments and whitespace produce no tokens.
type token struct {
	kind tokenKind
	// start and end are byte offsets into the SQL text.
	start, end int
	// depth is the number of parentheses around the token. A parenthesis itself has the depth of the tokens outside of
	// it.
	depth int
	// param is the zero-based position of a placeholder's argument.
	param int
}

// source holds an SQL text, its tokens and its dialect. Most of the package works on a source, and refers to tokens by
// their index. The methods punct, word and name accept indexes that are out of range, so callers can look ahead and
// back without checks.
type source struct {
	*dialect
	sql    string
	tokens []token
	// params is the number of arguments that the text takes.
	params int
	// namedParams maps SQLite's named placeholders, such as ":a", to their numbers, counted from 1.
	namedParams map[string]int
	// shuffled is set on SQLite if placeholders such as $2 and $1 do not appear in
	// the order of their numbers.
	shuffled bool
	// renumbered maps argument positions to the numbers that PostgreSQL's placeholders get in a query built from the
	// statement's clauses. See renumber.
	renumbered map[int]int
}

// maxParams is the maximum number of placeholders in a statement. MySQL's protocol counts them in 16 bits. SQLite's
// limit is lower, at 32766.
const maxParams = 65535

// scanner splits SQL into tokens.
type scanner struct {
	source
	at    int
	depth int
}

// scanAll tokenizes a text, which may hold any number of statements.
func scanAll(d *dialect, sql string) (*source, error) {
	s := &scanner{source: source{dialect: d, sql: sql}}
	for s.at < len(sql) {
		if err := s.next(); err != nil {
			return nil, err
		}
	}
	return &s.source, nil
}

// scan tokenizes a text that must hold exactly one statement. It drops trailing semicolons.
func scan(d *dialect, sql string) (*source, error) {
	s, err := scanAll(d, sql)
	if err != nil {
		return nil, err
	}
	for n := len(s.tokens); n > 0 && s.punct(n-1, ';'); n-- {
		s.tokens = s.tokens[:n-1]
	}
	if len(s.tokens) == 0 {
		return nil, fmt.Errorf("%w: there is no statement in the text", ErrSyntax)
	}
	for i := range s.tokens {
		if s.punct(i, ';') {
			return nil, Refuse("several statements in one text", "run them one by one")
		}
	}
	return s, nil
}

// scanIn is like scan, with the rules of a dialect and a mode.
func scanIn(d schema.Dialect, mode Mode, sql string) (*source, error) {
	rules, err := dialectOf(d, mode)
	if err != nil {
		return nil, err
	}
	return scan(rules, sql)
}

// next scans the token, comment or whitespace byte at s.at.
func (s *scanner) next() error {
	c := s.sql[s.at]
	if scan := s.scanByFirstByte[c]; scan != nil {
		return scan(s)
	}
	switch {
	case c == ' ' || c >= '\t' && c <= '\r':
		s.at++
	case isDigit(c), c == '.' && s.numberFollowsDot():
		s.number()
	case isWordByte(c):
		return s.bareWord()
	case c == '(':
		return s.open()
	case c == ')':
		return s.close()
	default:
		return s.punctuation()
	}
	return nil
}

// addToken appends a token that reaches from offset start to s.at.
func (s *scanner) addToken(kind tokenKind, start int) {
	s.tokens = append(s.tokens, token{kind: kind, start: start, end: s.at, depth: s.depth})
}

// advance moves past one byte, or past both bytes of a double-byte character.
func (s *scanner) advance() { s.at += s.mode.width(s.sql[s.at:]) }

func (s *scanner) bareWord() error {
	start := s.at
	for s.at < len(s.sql) && isWordByte(s.sql[s.at]) {
		s.advance()
	}
	s.addToken(tokenWord, start)
	return nil
}

func (s *scanner) punctuation() error {
	s.at++
	s.addToken(tokenPunct, s.at-1)
	return nil
}

// open scans an opening parenthesis, or a bracket that nests in the same way.
func (s *scanner) open() error {
	err := s.punctuation()
	s.depth++
	return err
}

func (s *scanner) close() error {
	if s.depth == 0 {
		return s.syntaxAt(s.at, "a parenthesis closes that never opened")
	}
	s.depth--
	return s.punctuation()
}

// lineCommentScanner returns a function that scans a "--" comment or a minus sign. The comment ends at any of the bytes in
// ends.
func lineCommentScanner(ends string) func(*scanner) error {
	return func(s *scanner) error {
		if !strings.HasPrefix(s.sql[s.at:], "--") {
			return s.punctuation()
		}
		return s.skipLine(ends)
	}
}

func (s *scanner) skipLine(ends string) error {
	if end := strings.IndexAny(s.sql[s.at:], ends); end >= 0 {
		s.at += end + 1
	} else {
		s.at = len(s.sql)
	}
	return nil
}

// comment scans /* … */.
func (s *scanner) comment() error {
	if !strings.HasPrefix(s.sql[s.at:], "/*") {
		return s.punctuation()
	}
	end := strings.Index(s.sql[s.at+2:], "*/")
	if end < 0 {
		return s.syntaxAt(s.at, "a comment does not end")
	}
	s.at += end + 4
	return nil
}

// quotedScanner returns a function that scans a quoted token without backslash escapes.
func quotedScanner(kind tokenKind, closing byte) func(*scanner) error {
	return func(s *scanner) error { return s.quoted(kind, closing, s.at, false /* escapes */) }
}

// escapedStringScanner returns a function that scans a string in which a backslash escapes the next byte.
func escapedStringScanner(closing byte) func(*scanner) error {
	return func(s *scanner) error { return s.quoted(tokenString, closing, s.at, true /* escapes */) }
}

// quoted scans a string or a quoted identifier, from the opening quote at s.at to the closing quote. The token begins
// at offset start, which allows for a prefix such as E. A doubled quote does not end the token. If escapes is true,
// neither does a quote after a backslash.
func (s *scanner) quoted(kind tokenKind, closing byte, start int, escapes bool) error {
	for s.at++; s.at < len(s.sql); {
		switch c := s.sql[s.at]; {
		case c == '\\' && escapes:
			s.at += 2 // The server skips exactly one byte, even if that is half of a character.
		case c != closing:
			s.advance()
		case closing != ']' && s.at+1 < len(s.sql) && s.sql[s.at+1] == closing: // SQLite's [name] has no doubled quote.
			s.at += 2
		default:
			s.at++
			s.addToken(kind, start)
			return nil
		}
	}
	return s.syntaxAt(start, "a quote does not end")
}

// numberFollowsDot reports whether the dot at s.at begins a number such as ".5", and is not the dot of a qualified
// name.
func (s *scanner) numberFollowsDot() bool {
	if s.at+1 >= len(s.sql) || !isDigit(s.sql[s.at+1]) {
		return false
	}
	if len(s.tokens) == 0 {
		return true
	}
	last := s.tokens[len(s.tokens)-1]
	afterName := last.end == s.at && (last.kind == tokenWord || last.kind == tokenQuoted)
	return !afterName
}

// number scans a number with its fraction and exponent. It includes any letters that follow, for 0x1f, and because a
// MySQL name may begin with a digit.
func (s *scanner) number() {
	start := s.at
	for ; s.at < len(s.sql); s.advance() {
		c := s.sql[s.at]
		previous := s.sql[max(s.at-1, start)]
		isExponentSign := (c == '+' || c == '-') && (previous == 'e' || previous == 'E') && !isHex(s.sql[start:s.at])
		if !isWordByte(c) && c != '.' && !isExponentSign {
			break
		}
	}
	s.addToken(tokenNumber, start)
}

func isHex(text string) bool { return len(text) > 1 && (text[1] == 'x' || text[1] == 'X') }

// placeholder scans "?", which refers to the next argument.
func (s *scanner) placeholder() error {
	s.at++
	return s.addPlaceholder(s.at-1, strconv.Itoa(s.params+1))
}

// addPlaceholder adds a placeholder token from offset start to s.at. digits is the number of its argument, counted from 1.
func (s *scanner) addPlaceholder(start int, digits string) error {
	number, err := strconv.Atoi(digits)
	switch {
	case err != nil || number < 1:
		return s.syntaxAt(start, "a placeholder's number is out of range")
	case number > maxParams:
		return s.syntaxAt(start, fmt.Sprintf("more than %d placeholders", maxParams))
	}
	s.params = max(s.params, number)
	s.addToken(tokenParam, start)
	s.tokens[len(s.tokens)-1].param = number - 1
	return nil
}

func isDigit(c byte) bool { return c >= '0' && c <= '9' }

func isWordByte(c byte) bool {
	return c == '_' || c == '$' || c >= 0x80 || isDigit(c) || c >= 'a' && c <= 'z' || c >= 'A' && c <= 'Z'
}

// syntaxAt returns an ErrSyntax with the line and column of a byte offset.
func (s *source) syntaxAt(offset int, problem string) error {
	before := s.sql[:offset]
	line := strings.Count(before, "\n") + 1
	column := offset - strings.LastIndexByte(before, '\n')
	return fmt.Errorf("%w: %s, line %d column %d", ErrSyntax, problem, line, column)
}

// hasOpenParenthesis reports whether a parenthesis or a bracket does not close.
func (s *source) hasOpenParenthesis() bool {
	last := len(s.tokens) - 1
	return s.tokens[last].depth != 0 || s.punct(last, '(') || s.punct(last, '[')
}

// text returns the text of token i.
func (s *source) text(i int) string { return s.sql[s.tokens[i].start:s.tokens[i].end] }

// textOf returns the text of the tokens [from, to), including comments and whitespace between them.
func (s *source) textOf(from, to int) string {
	return s.sql[s.tokens[from].start:s.tokens[to-1].end]
}

// punct reports whether token i is the punctuation c.
func (s *source) punct(i int, c byte) bool {
	return i >= 0 && i < len(s.tokens) && s.tokens[i].kind == tokenPunct && s.sql[s.tokens[i].start] == c
}

// word reports whether the tokens starting at i are the given keywords, ignoring case. An empty keyword matches any
// token.
func (s *source) word(i int, keywords ...string) bool {
	if i < 0 || i+len(keywords) > len(s.tokens) {
		return false
	}
	for j, keyword := range keywords {
		if keyword != "" && (s.tokens[i+j].kind != tokenWord || !strings.EqualFold(s.text(i+j), keyword)) {
			return false
		}
	}
	return true
}

// isTopLevelWord is like word, but also requires that token i is outside of all parentheses.
func (s *source) isTopLevelWord(i int, keywords ...string) bool {
	return s.word(i, keywords...) && s.tokens[i].depth == 0
}

// isTopLevelPunct is like punct, but also requires that token i is outside of all parentheses.
func (s *source) isTopLevelPunct(i int, c byte) bool {
	return s.punct(i, c) && s.tokens[i].depth == 0
}

// isQualifiedOrVariable reports whether token i follows a dot or MySQL's @, so that it is a name even if it is spelled like
// a keyword.
func (s *source) isQualifiedOrVariable(i int) bool {
	return s.punct(i-1, '.') || s.userVariables && s.punct(i-1, '@')
}

// isOneOf reports whether token i is any of these keywords.
func (s *source) isOneOf(i int, keywords []string) bool {
	return slices.ContainsFunc(keywords, func(keyword string) bool { return s.word(i, keyword) })
}

// name returns the identifier at token i, without its quotes. It returns false if the token is not a word or a quoted
// identifier.
func (s *source) name(i int) (string, bool) {
	if i < 0 || i >= len(s.tokens) {
		return "", false
	}
	text := s.text(i)
	switch s.tokens[i].kind {
	case tokenWord:
		if s.foldsCase {
			text = toLowerASCII(text)
		}
		return text, true
	case tokenQuoted:
		closing := text[len(text)-1:]
		inner := text[1 : len(text)-1]
		if closing == "]" {
			return inner, true
		}
		return strings.ReplaceAll(inner, closing+closing, closing), true
	case tokenString, tokenNumber, tokenParam, tokenPunct:
	}
	return "", false
}

// toLowerASCII converts ASCII letters to lower case, as PostgreSQL does with unquoted names.
func toLowerASCII(name string) string {
	return strings.Map(func(r rune) rune {
		if r >= 'A' && r <= 'Z' {
			return r + 'a' - 'A'
		}
		return r
	}, name)
}
