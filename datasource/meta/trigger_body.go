package meta

import (
	"regexp"
	"slices"
	"strings"
)

// language describes the syntax of trigger bodies in one kind of database.
type language struct {
	// quotes are the characters that may enclose a name.
	quotes string
	// whitespaceSignificant is set if whitespace is significant, as in MySQL. There, "--" starts a comment only if whitespace
	// follows, and a built-in function must have no whitespace before "(". The parenthesis is then part of the
	// function's token.
	whitespaceSignificant bool
	// takeClock consumes an expression for the current time that does not depend on the row.
	takeClock func(*triggerBody) bool
	// words and calls extend localWords and localCalls for this database.
	words, calls []string
}

// triggerBody is a token stream over a trigger's text. Words are in lower case, and quoted names keep their quotes. Its
// methods consume tokens from the front, and most report whether the tokens matched.
type triggerBody struct {
	*language
	// rest holds the tokens that have not been consumed yet.
	rest []string
	// row is the name of the variable for the row that the trigger changes, usually "new".
	row string
	// tokensReliable is set if the database is certain to split the text into the same tokens.
	tokensReliable bool
}

var (
	// bodyToken matches the next token. Its alternatives are: a comment, a name in
	// double quotes or backquotes (\x60), a string, a word, a number, ":=", "::", or
	// any single character. It does not match a string that contains a backslash
	// followed by a quote, because settings determine whether that quote ends the
	// string.
	bodyToken = regexp.MustCompile(`^(?s:--[^\n]*|/\*.*?\*/|"(?:[^"\\]|"")+"|\x60(?:[^\x60]|\x60\x60)+\x60|` +
		`'(?:[^'\\]|\\[^'])*'|[\pL_][\pL\pN_$]*|[0-9]+|:=|::|.)`)
	bodyWord     = regexp.MustCompile(`^[\pL_]`)
	blankComment = regexp.MustCompile(`^--(?:\s|$)`)
)

// tokenizeBody splits a text into tokens, and reports whether the database is certain to split it in the same way.
func tokenizeBody(l *language, text string) (b *triggerBody, reliable bool) {
	b = &triggerBody{language: l, row: "new"}
	reliable = true
	text = strings.ReplaceAll(text, "\r\n", "\n")
	for {
		text = strings.TrimLeft(text, " \t\n\f\v")
		if text == "" {
			b.tokensReliable = reliable
			return b, reliable
		}
		token := bodyToken.FindString(text)
		text = text[len(token):]
		switch {
		case token == "'" || token == `"` || token == "`": // a quote that bodyToken could not pair
			reliable = false
		case strings.HasPrefix(token, "--"):
			isComment := !l.whitespaceSignificant || blankComment.MatchString(token)
			if !isComment || strings.Contains(token, "\r") {
				reliable = false
			}
		case strings.HasPrefix(token, "/*"): // some comments are executed, and some can be nested
			executed := token[2] == '!' || strings.HasPrefix(token, "/*M!")
			nested := strings.Contains(token[2:], "/*")
			if executed || nested {
				reliable = false
			}
		case !bodyWord.MatchString(token):
			b.rest = append(b.rest, token)
		case l.whitespaceSignificant && strings.HasPrefix(text, "("):
			b.rest = append(b.rest, strings.ToLower(token)+"(")
			text = text[1:]
		default:
			b.rest = append(b.rest, strings.ToLower(token))
		}
	}
}

// next consumes and returns the next token. It returns "" at the end.
func (b *triggerBody) next() (token string) {
	if len(b.rest) > 0 {
		token = b.rest[0]
		b.rest = b.rest[1:]
	}
	return token
}

// take consumes the given sequence of tokens if it comes next.
func (b *triggerBody) take(tokens ...string) bool {
	if len(b.rest) < len(tokens) || !slices.Equal(b.rest[:len(tokens)], tokens) {
		return false
	}
	b.rest = b.rest[len(tokens):]
	return true
}

// takeWords is like take, but the tokens are given as one string, separated by spaces.
func (b *triggerBody) takeWords(words string) bool { return b.take(strings.Fields(words)...) }

// takeOneOf consumes the next token if it is one of the given tokens.
func (b *triggerBody) takeOneOf(tokens ...string) bool {
	return slices.ContainsFunc(tokens, func(token string) bool { return b.take(token) })
}

// takeName consumes an identifier, and returns it without quotes.
func (b *triggerBody) takeName() (string, bool) {
	if len(b.rest) == 0 {
		return "", false
	}
	token := b.rest[0]
	quote := token[:1]
	switch {
	case bodyWord.MatchString(token): // an unquoted name
	case strings.Contains(b.quotes, quote):
		token = strings.ReplaceAll(token[1:len(token)-1], quote+quote, quote)
	default:
		return "", false
	}
	b.rest = b.rest[1:]
	return token, true
}

// takeString consumes a string literal, such as the name of a time zone, and an
// optional cast "::text".
func (b *triggerBody) takeString() bool {
	if len(b.rest) == 0 || b.rest[0][0] != '\'' {
		return false
	}
	b.rest = b.rest[1:]
	return !b.take("::") || b.take("text")
}

func isNumber(token string) bool { return token[0] >= '0' && token[0] <= '9' }

// takeAssignmentTarget consumes the start of an assignment to a column of the row, such as "NEW.a =", and returns the column.
func (b *triggerBody) takeAssignmentTarget() (column string, ok bool) {
	if !b.take(b.row, ".") {
		return "", false
	}
	column, ok = b.takeName()
	return column, ok && b.takeOneOf(":=", "=")
}

// takeClockAssignment consumes an assignment of the current time to a column of the row, and returns the column.
func (b *triggerBody) takeClockAssignment() (column string, ok bool) {
	column, ok = b.takeAssignmentTarget()
	return column, ok && b.takeClock(b)
}
