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
	end    tokenKind = iota // the end of the source
	name                    // an identifier or keyword
	number                  // a number literal
	text                    // a string literal
	sign                    // an operator or punctuation mark
)

type token struct {
	kind   tokenKind
	text   string
	value  any // set for a number or a string literal
	offset int
	// line is set if a line break precedes the token. In a script, a line break ends a statement.
	line bool
}

func (t token) String() string {
	if t.kind == end {
		return "the end"
	}
	return strconv.Quote(t.text)
}

// maxText is the maximum length of an expression or script, in bytes.
const maxText = 64 << 10

type lexer struct {
	source string
	at     int
	groovy bool
}

// lex splits a SpEL expression, or a script if groovy is set, into tokens. The last token has the kind tokenEnd.
func lex(source string, groovy bool) ([]token, error) {
	if len(source) > maxText {
		return nil, fmt.Errorf("%d bytes; an expression may have %d at most", len(source), maxText)
	}
	l := &lexer{source: source, groovy: groovy}
	var tokens []token
	for {
		line, err := l.space()
		if err != nil {
			return nil, err
		}
		if l.at == len(source) {
			return append(tokens, token{kind: end, offset: l.at, line: true}), nil
		}
		t, err := l.next()
		if err != nil {
			return nil, err
		}
		t.line = line
		tokens = append(tokens, t)
	}
}

// space skips white space and, in a script, comments. It reports whether it has skipped a line break.
func (l *lexer) space() (line bool, err error) {
	for l.at < len(l.source) {
		rest := l.source[l.at:]
		switch {
		case strings.IndexByte(" \t\r\n", rest[0]) >= 0:
			line = line || rest[0] == '\n'
			l.at++
		case l.groovy && strings.HasPrefix(rest, "//"):
			if i := strings.IndexByte(rest, '\n'); i >= 0 {
				l.at += i
			} else {
				l.at = len(l.source)
			}
		case l.groovy && strings.HasPrefix(rest, "/*"):
			i := strings.Index(rest, "*/")
			if i < 0 {
				return line, l.bad(l.at, "the comment is not closed")
			}
			l.at += i + 2
		default:
			return line, nil
		}
	}
	return line, nil
}

// syntaxError returns a syntax error at the given byte offset.
func (l *lexer) bad(at int, format string, args ...any) error {
	column := utf8.RuneCountInString(l.source[:at]) + 1
	return fmt.Errorf("%q, character %d: %s", l.source, column, fmt.Sprintf(format, args...))
}

// next reads the token that begins at the current position.
func (l *lexer) next() (token, error) {
	start := l.at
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
		l.at += width
		return token{kind: name, text: l.source[start:l.at], offset: start}, nil
	case r >= '0' && r <= '9':
		return l.number()
	case r == '\'' || r == '"':
		return l.text(byte(r))
	}
	for _, s := range l.signs() {
		if strings.HasPrefix(l.source[start:], s) {
			l.at += len(s)
			return token{kind: sign, text: s, offset: start}, nil
		}
	}
	if strings.IndexByte("+-*/%^!<>()[]{}.,?:#@=;", l.source[start]) < 0 {
		return token{}, l.bad(start, "%q has no meaning here", string(r))
	}
	l.at++
	return token{kind: sign, text: l.source[start:l.at], offset: start}, nil
}

// signs returns the dialect's operators that have several characters. Longer operators come before their prefixes.
func (l *lexer) signs() []string {
	if l.groovy {
		return []string{"?.", "?:", "==", "!=", "<=", ">=", "&&", "||", "**"}
	}
	return []string{".?[", ".![", ".^[", ".$[", "?.", "?:", "==", "!=", "<=", ">=", "&&", "||"}
}

// number reads a number such as 1, 1.5, 1e9 or 0x1F, with an optional Java suffix.
func (l *lexer) number() (token, error) {
	start := l.at
	s := l.source
	t := token{kind: number, offset: start}
	hexadecimal := len(s) > start+1 && s[start] == '0' && s[start+1]|lowerCaseBit == 'x'
	if hexadecimal {
		l.at += len("0x")
		for l.at < len(s) && strings.IndexByte("0123456789abcdefABCDEF", s[l.at]) >= 0 {
			l.at++
		}
	} else {
		l.skipDigits()
		hasFraction := l.at+1 < len(s) && s[l.at] == '.' && isDigit(s[l.at+1])
		if hasFraction {
			l.at++
			l.skipDigits()
		}
		l.exponent()
	}
	t.text = s[start:l.at]

	if hexadecimal {
		integer, err := strconv.ParseInt(t.text, 0, 64)
		if err != nil {
			return t, l.bad(start, "%q is no number of 64 bits", t.text)
		}
		t.value = integer
	} else {
		t.value = exactjson.Number(json.Number(t.text))
	}
	return t, l.suffix(&t)
}

// lowerCaseBit is the bit that turns an upper-case ASCII letter into lower case.
const lowerCaseBit = 0x20

func isDigit(c byte) bool { return c >= '0' && c <= '9' }

func (l *lexer) skipDigits() {
	for l.at < len(l.source) && isDigit(l.source[l.at]) {
		l.at++
	}
}

// skipExponent skips an exponent such as e9 or E-3. It skips nothing if no digit follows the e and its sign.
func (l *lexer) exponent() {
	s := l.source
	start := l.at
	if l.at == len(s) || s[l.at]|lowerCaseBit != 'e' {
		return
	}
	l.at++
	if l.at < len(s) && (s[l.at] == '+' || s[l.at] == '-') {
		l.at++
	}
	digitsStart := l.at
	l.skipDigits()
	if l.at == digitsStart {
		l.at = start
	}
}

// suffix reads the Java suffix L, F or D after a number, in either case. F and D turn an integer into a float64.
func (l *lexer) suffix(t *token) error {
	if l.at == len(l.source) {
		return nil
	}
	switch l.source[l.at] | lowerCaseBit {
	case 'l':
		l.at++
	case 'f', 'd':
		l.at++
		if whole, ok := t.value.(int64); ok {
			t.value = float64(whole)
		}
	}
	if r, _ := utf8.DecodeRuneInString(l.source[l.at:]); unicode.IsLetter(r) {
		return l.bad(t.offset, "a number must not be followed by %q", string(r))
	}
	return nil
}

// text reads a string literal. In an expression, a doubled quote stands for one quote. In a script, a backslash escapes
// the next character.
func (l *lexer) text(quote byte) (token, error) {
	start := l.at
	var b strings.Builder
	for l.at++; l.at < len(l.source); l.at++ {
		c := l.source[l.at]
		isDoubled := l.at+1 < len(l.source) && l.source[l.at+1] == c
		switch {
		case c == quote && !l.groovy && isDoubled:
			b.WriteByte(c)
			l.at++
		case c == quote:
			l.at++
			return token{kind: text, text: l.source[start:l.at], value: b.String(), offset: start}, nil
		case c == '\\' && l.groovy && l.at+1 < len(l.source):
			l.at++
			b.WriteByte(unescape(l.source[l.at]))
		case c == '$' && l.groovy && quote == '"':
			return token{}, l.bad(l.at, "a $ in a string is not supported; join strings with +")
		default:
			b.WriteByte(c)
		}
	}
	return token{}, l.bad(start, "the string is not closed")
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
