package pipeline

import (
	"reflect"
	"strings"

	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// The type of an argument is its reflect.Kind, or one of these. In arithmetic, MySQL finds a type in a text's value and
// keeps it for later executions.
const (
	textType = byte(reflect.UnsafePointer) + 1 + iota
	integerOperand
	negativeOperand
	decimalOperand
	otherOperand
)

// ArgumentTypes has a byte for each argument. A prepared statement may be used again only for the same types, since the
// server would convert later arguments to those of earlier ones.
func ArgumentTypes(query string, args []any) string {
	types := make([]byte, 0, 64)
	located := strings.Count(query, "?") == len(args) // otherwise a literal or comment has one, and any may be an operand
	placeholder := -1
	for _, arg := range args {
		placeholder += 1 + strings.IndexByte(query[placeholder+1:], '?')
		t := typeOf(arg)
		if t == textType && (!located || isOperand(query, placeholder)) {
			t = operandType(arg)
		}
		types = append(types, t)
	}
	return string(types)
}

// MayKeep reports whether a prepared statement that has run is as good as a new one for the same ArgumentTypes.
func MayKeep(query, types string) bool {
	switch {
	case strings.IndexByte(types, otherOperand) >= 0:
		return false
	case strings.ContainsFunc(types, func(t rune) bool { return byte(t) >= textType }):
		return sqlparse.IsReusable(query)
	}
	return true
}

func typeOf(arg any) byte {
	switch v := reflect.ValueOf(arg); {
	case v.Kind() == reflect.Slice && v.IsNil():
		return byte(reflect.Invalid)
	case v.Kind() == reflect.Slice, v.Kind() == reflect.Struct, v.Kind() == reflect.String:
		return textType
	default:
		return byte(v.Kind())
	}
}

// isOperand reports whether the placeholder at an offset is next to an arithmetic operator, or to a comment that may hide one.
func isOperand(query string, offset int) bool {
	const space, operators = " \t\r\n", "+-*/%"
	before := strings.TrimRight(query[:offset], space+"(")
	after := strings.TrimLeft(query[offset+1:], space+")")
	if strings.HasPrefix(after, "/*") && !strings.HasPrefix(after, "/*!") && !strings.HasPrefix(after, "/*M!") {
		_, after, _ = strings.Cut(after, "*/") // tracing libraries append a comment
		after = strings.TrimLeft(after, space+")")
	}
	return before != "" && strings.IndexByte(operators, before[len(before)-1]) >= 0 ||
		after != "" && strings.IndexByte(operators, after[0]) >= 0
}

func operandType(arg any) byte {
	const maxDigits = len("YYYYMMDD") // beside a date, more would be a time of day
	text, _ := textOf(arg)
	whole, fraction, hasPoint := strings.Cut(strings.TrimPrefix(text, "-"), ".")
	switch {
	case !isDigits(whole) || len(whole) > maxDigits:
		return otherOperand
	case hasPoint && isDigits(fraction):
		return decimalOperand
	case !hasPoint && text[0] != '-':
		return integerOperand
	case !hasPoint && whole[0] != '0':
		return negativeOperand
	}
	return otherOperand
}

func isDigits(text string) bool { return text != "" && strings.Trim(text, "0123456789") == "" }
