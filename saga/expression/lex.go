package expression

import (
	"encoding/json"
	"fmt"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/qiao-tx/qiao/internal/exactjson"
)

type tokenKind uint8

const (
	tokenEnd    tokenKind = iota // the end of the source
	tokenName                    // an identifier or keyword
	tokenNumber                  // a number literal
	tokenString                  // a string literal
	tokenSign                    // an operator or punctuation mark
)

type token struct {
	kind   tokenKind
	text   string
	value  any // set for a number or a string literal
	offset int
	// afterNewline is set if a line break precedes the token. In a script, a line break ends a statement.
	afterNewline bool
}

func (t token) String() string {
	if t.kind == tokenEnd {
		return "the end"
	}
	return strconv.Quote(t.text)
}

// maxSourceBytes is the maximum length of an expression or script, in bytes.
const maxSourceBytes = 64 << 10

type lexer struct {
	source string
	pos    int
	groovy bool
}

// lex splits a SpEL expression, or a script if groovy is set, into tokens. The last token has the kind tokenEnd.
func lex(source string, groovy bool) ([]token, error) {
	if len(source) > maxSourceBytes {
		return nil, fmt.Errorf("%d bytes; an expression may have %d at most", len(source), maxSourceBytes)
	}
	l := &lexer{source: source, groovy: groovy}
	var tokens []token
	for {
		afterNewline, err := l.skipSpace()
		if err != nil {
			return nil, err
		}
		if l.pos == len(source) {
			return append(tokens, token{kind: tokenEnd, offset: l.pos, afterNewline: true}), nil
		}
		t, err := l.next()
		if err != nil {
			return nil, err
		}
		t.afterNewline = afterNewline
		tokens = append(tokens, t)
	}
}

// skipSpace skips white space and, in a script, comments. It reports whether it has skipped a line break.
func (l *lexer) skipSpace() (sawNewline bool, err error) {
	for l.pos < len(l.source) {
		rest := l.source[l.pos:]
		switch {
		case strings.IndexByte(" \t\r\n", rest[0]) >= 0:
			sawNewline = sawNewline || rest[0] == '\n'
			l.pos++
		case l.groovy && strings.HasPrefix(rest, "//"):
			if i := strings.IndexByte(rest, '\n'); i >= 0 {
				l.pos += i
			} else {
				l.pos = len(l.source)
			}
		case l.groovy && strings.HasPrefix(rest, "/*"):
			i := strings.Index(rest, "*/")
			if i < 0 {
				return sawNewline, l.syntaxError(l.pos, "the comment is not closed")
			}
			l.pos += i + 2
		default:
			return sawNewline, nil
		}
	}
	return sawNewline, nil
}

// syntaxError returns a syntax error at the given byte offset.
func (l *lexer) syntaxError(offset int, format string, args ...any) error {
	column := utf8.RuneCountInString(l.source[:offset]) + 1
	return fmt.Errorf("%q, character %d: %s", l.source, column, fmt.Sprintf(format, args...))
}

// next reads the token that begins at the current position.
func (l *lexer) next() (token, error) {
	start := l.pos
	r, width := utf8.DecodeRuneInString(l.source[start:])
	switch {
	case unicode.IsLetter(r) || r == '_':
		for start+width < len(l.source) {
			r, w := utf8.DecodeRuneInString(l.source[start+width:])
			if !unicode.IsLetter(r) && !unicode.IsDigit(r) && r != '_' && r != '$' {
				break
			}
			width += w
		}
		l.pos += width
		return token{kind: tokenName, text: l.source[start:l.pos], offset: start}, nil
	case r >= '0' && r <= '9':
		return l.readNumber()
	case r == '\'' || r == '"':
		return l.readString(byte(r))
	}
	for _, s := range l.longSigns() {
		if strings.HasPrefix(l.source[start:], s) {
			l.pos += len(s)
			return token{kind: tokenSign, text: s, offset: start}, nil
		}
	}
	if strings.IndexByte("+-*/%^!<>()[]{}.,?:#@=;", l.source[start]) < 0 {
		return token{}, l.syntaxError(start, "%q has no meaning here", string(r))
	}
	l.pos++
	return token{kind: tokenSign, text: l.source[start:l.pos], offset: start}, nil
}

// longSigns returns the dialect's operators that have several characters. Longer operators come before their prefixes.
func (l *lexer) longSigns() []string {
	if l.groovy {
		return []string{"?.", "?:", "==", "!=", "<=", ">=", "&&", "||", "**"}
	}
	return []string{".?[", ".![", ".^[", ".$[", "?.", "?:", "==", "!=", "<=", ">=", "&&", "||"}
}

// readNumber reads a number such as 1, 1.5, 1e9 or 0x1F, with an optional Java suffix.
func (l *lexer) readNumber() (token, error) {
	start := l.pos
	s := l.source
	t := token{kind: tokenNumber, offset: start}
	hexadecimal := len(s) > start+1 && s[start] == '0' && s[start+1]|lowerCaseBit == 'x'
	if hexadecimal {
		l.pos += len("0x")
		for l.pos < len(s) && strings.IndexByte("0123456789abcdefABCDEF", s[l.pos]) >= 0 {
			l.pos++
		}
	} else {
		l.skipDigits()
		hasFraction := l.pos+1 < len(s) && s[l.pos] == '.' && isDigit(s[l.pos+1])
		if hasFraction {
			l.pos++
			l.skipDigits()
		}
		l.skipExponent()
	}
	t.text = s[start:l.pos]

	if hexadecimal {
		integer, err := strconv.ParseInt(t.text, 0, 64)
		if err != nil {
			return t, l.syntaxError(start, "%q is no number of 64 bits", t.text)
		}
		t.value = integer
	} else {
		t.value = exactjson.Number(json.Number(t.text))
	}
	return t, l.readSuffix(&t)
}

// lowerCaseBit is the bit that turns an upper-case ASCII letter into lower case.
const lowerCaseBit = 0x20

func isDigit(c byte) bool { return c >= '0' && c <= '9' }

func (l *lexer) skipDigits() {
	for l.pos < len(l.source) && isDigit(l.source[l.pos]) {
		l.pos++
	}
}

// skipExponent skips an exponent such as e9 or E-3. It skips nothing if no digit follows the e and its sign.
func (l *lexer) skipExponent() {
	s := l.source
	start := l.pos
	if l.pos == len(s) || s[l.pos]|lowerCaseBit != 'e' {
		return
	}
	l.pos++
	if l.pos < len(s) && (s[l.pos] == '+' || s[l.pos] == '-') {
		l.pos++
	}
	digitsStart := l.pos
	l.skipDigits()
	if l.pos == digitsStart {
		l.pos = start
	}
}

// readSuffix reads the Java suffix L, F or D after a number, in either case. F and D turn an integer into a float64.
func (l *lexer) readSuffix(t *token) error {
	if l.pos == len(l.source) {
		return nil
	}
	switch l.source[l.pos] | lowerCaseBit {
	case 'l':
		l.pos++
	case 'f', 'd':
		l.pos++
		if integer, ok := t.value.(int64); ok {
			t.value = float64(integer)
		}
	}
	if r, _ := utf8.DecodeRuneInString(l.source[l.pos:]); unicode.IsLetter(r) {
		return l.syntaxError(t.offset, "a number must not be followed by %q", string(r))
	}
	return nil
}

// readString reads a string literal. In an expression, a doubled quote stands for one quote. In a script, a backslash escapes
// the next character.
func (l *lexer) readString(quote byte) (token, error) {
	start := l.pos
	var b strings.Builder
	for l.pos++; l.pos < len(l.source); l.pos++ {
		c := l.source[l.pos]
		isDoubled := l.pos+1 < len(l.source) && l.source[l.pos+1] == c
		switch {
		case c == quote && !l.groovy && isDoubled:
			b.WriteByte(c)
			l.pos++
		case c == quote:
			l.pos++
			return token{kind: tokenString, text: l.source[start:l.pos], value: b.String(), offset: start}, nil
		case c == '\\' && l.groovy && l.pos+1 < len(l.source):
			l.pos++
			b.WriteByte(unescape(l.source[l.pos]))
		case c == '$' && l.groovy && quote == '"':
			return token{}, l.syntaxError(l.pos, "a $ in a string is not supported; join strings with +")
		default:
			b.WriteByte(c)
		}
	}
	return token{}, l.syntaxError(start, "the string is not closed")
}

func unescape(c byte) byte {
	switch c {
	case 'n':
		return '\n'
	case 't':
		return '\t'
	case 'r':
		return '\r'
	}
	return c
}
