package pipeline

import (
	"reflect"
	"strings"

	"github.com/qiao-tx/qiao/datasource/internal/lru"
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

// ArgumentTypes finds the types of arguments, for one connection. The zero value is ready for use.
type ArgumentTypes struct {
	// operands saves scanning a statement for each execution.
	operands lru.Cache[map[int]bool]
}

// Of returns a byte for each argument. A prepared statement may be used again only for the same types, since the
// server would convert later arguments to those of earlier ones.
func (a *ArgumentTypes) Of(query string, args []any) string {
	var operands map[int]bool
	types := make([]byte, 0, 64)
	for i, arg := range args {
		t := typeOf(arg)
		if t == textType && operands == nil {
			operands = a.operandsOf(query)
		}
		if t == textType && operands[i] {
			t = operandType(arg)
		}
		types = append(types, t)
	}
	return string(types)
}

func (a *ArgumentTypes) operandsOf(query string) map[int]bool {
	operands, found := a.operands.Take(query)
	if !found {
		operands = sqlparse.Operands(query)
	}
	a.operands.Put(query, operands)
	return operands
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
