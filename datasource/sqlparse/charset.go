package sqlparse

import (
	"slices"
	"strings"
	"unicode/utf8"
)

// This file deals with MySQL's character sets in which the second byte of a character may be ASCII punctuation, such as
// a backslash or a backtick. All other character sets can be scanned byte by byte.

// The double-byte character sets, as bits of a Mode. A Mode holds the session
// settings that affect how MySQL splits text into tokens.
const (
	gbk      Mode = 1 << 2 // also gb18030, whose four-byte characters have digits as their trailing bytes
	big5     Mode = 2 << 2
	shiftJIS Mode = 3 << 2

	charsetBits = gbk | big5 | shiftJIS
)

// charsets maps the upper-case name of each double-byte character set to its Mode bits.
var charsets = map[string]Mode{"GBK": gbk, "GB18030": gbk, "BIG5": big5, "SJIS": shiftJIS, "CP932": shiftJIS}

// width returns 2 if text begins with a double-byte character of the mode's character set, and 1 otherwise.
func (m Mode) width(text string) int {
	if m&charsetBits == 0 || len(text) < 2 {
		return 1
	}
	lead, trail := text[0], text[1]
	var isLead, isTrail bool
	switch m & charsetBits {
	case gbk:
		isLead = between(lead, 0x81, 0xfe)
		isTrail = between(trail, 0x80, 0xfe)
	case big5:
		isLead = between(lead, 0xa1, 0xf9)
		isTrail = between(trail, 0xa1, 0xfe)
	default:
		isLead = between(lead, 0x81, 0x9f) || between(lead, 0xe0, 0xfc)
		isTrail = between(trail, 0x80, 0xfc)
	}
	if isLead && (isTrail || isASCIITrail(trail)) {
		return 2
	}
	return 1
}

func between(c, low, high byte) bool { return low <= c && c <= high }

func isASCIITrail(c byte) bool { return between(c, '@', '~') }

// dependsOnCharset reports whether sql contains ASCII punctuation that could be the second byte of a double-byte
// character.
func dependsOnCharset(sql string) bool {
	for i := 1; i < len(sql); i++ {
		if sql[i-1] >= utf8.RuneSelf && isASCIITrail(sql[i]) && !isWordByte(sql[i]) {
			return true
		}
	}
	return false
}

// bytewise rewrites the text of token i for a parser that does not know double-byte character sets, so that the parser
// finds the same names and values as the server. For example, if the second byte of a character in a string is a
// backslash, that byte is doubled.
func (s *source) bytewise(i int) string {
	text := s.text(i)
	if s.mode&charsetBits == 0 || !dependsOnCharset(text) {
		return text
	}
	if s.tokens[i].kind != tokenString && s.tokens[i].kind != tokenQuoted { // Quote a bare name, so that the parser takes it as a whole.
		return "`" + strings.ReplaceAll(text, "`", "``") + "`"
	}
	escapes := s.tokens[i].kind == tokenString && s.backslashEscapes
	var b strings.Builder
	for rest := text; rest != ""; {
		n := s.mode.width(rest)
		// The parser would take the second byte for the token's closing quote, or for an escape, unless it is doubled.
		doubled := n == 2 && (rest[1] == text[0] || escapes && rest[1] == '\\')
		if escapes && rest[0] == '\\' {
			n = 2
		}
		b.WriteString(rest[:n])
		if doubled {
			b.WriteByte(rest[1])
		}
		rest = rest[n:]
	}
	return b.String()
}

// checkCharsetChanges refuses a multi-statement text in which one statement changes the character set, if that could
// change how the server tokenizes the following statements.
func (s *source) checkCharsetChanges() error {
	begin := 0
	for i, t := range s.tokens {
		if !s.punct(i, ';') {
			continue
		}
		if s.changesCharset(span{begin, i}) && dependsOnCharset(s.sql[t.end:]) {
			return Refuse("a change of the character set before other statements in one text", "run it by itself")
		}
		begin = i + 1
	}
	return nil
}

// changesCharset reports whether a statement may switch to a character set that must be scanned differently from the
// current one.
func (s *source) changesCharset(statement span) bool {
	if !s.clientCharsets || !s.word(statement.from, "SET") {
		return false
	}
	for i := statement.from; i < statement.to; i++ {
		name, _ := s.name(i)
		userVariable := s.punct(i-1, '@') && !s.punct(i-2, '@')
		isCharsetSetting := slices.Contains(charsetSettings, strings.ToUpper(name)) && !s.punct(i+1, '(')
		if s.tokens[i].depth > 0 || userVariable || !isCharsetSetting {
			continue
		}
		value := i + 1
		for s.word(value, "SET") || s.punct(value, ':') || s.punct(value, '=') {
			value++
		}
		charset := strings.ToUpper(strings.Trim(s.text(value), "'\"`"))       // in range, because a semicolon follows
		known := strings.HasPrefix(charset, "UTF8") || charsets[charset] != 0 // anything else may be a variable or DEFAULT
		if !known || charsets[charset] != s.mode&charsetBits {
			return true
		}
	}
	return false
}

// charsetSettings are the words that make a SET statement change the client's character set.
var charsetSettings = []string{"NAMES", "CHARSET", "CHARACTER", "CHAR", "CHARACTER_SET_CLIENT"}
