package pipeline

import (
	"reflect"
	"strings"

	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/internal/lru"
)

// Type codes of arguments. A MySQL prepared statement remembers the types of its
// earlier arguments, so a cache must keep a separate statement for each combination
// of types.
//
// Most arguments use their reflect.Kind as the code, and the codes below start after
// the last Kind. Arguments that the driver sends as strings use textType, or one of
// the operand codes if they appear in arithmetic. There MySQL infers a numeric type
// from the string's value, and keeps that type for later executions. For example,
// "5", "-5" and "0.5" each need a separate prepared statement. otherOperand stands
// for any other string, whose statement is not cached.
const (
	textType = byte(reflect.UnsafePointer) + 1 + iota
	integerOperand
	negativeOperand
	decimalOperand
	otherOperand
)

// ArgumentTypes computes the type signature of a statement's arguments, for use in the key of a prepared statement
// cache. Each connection needs its own ArgumentTypes. The zero value is ready for use.
type ArgumentTypes struct {
	// operands caches which placeholders of a statement are arithmetic operands, so that the text is not scanned for
	// each execution.
	operands lru.Cache[map[int]bool]
}

// Of returns a signature with one type code per argument. A prepared statement may be reused only with the same
// signature, because the server would convert the new arguments to the types of the earlier ones.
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

// operandsOf returns the indexes of the placeholders in query that are operands of arithmetic.
func (a *ArgumentTypes) operandsOf(query string) map[int]bool {
	operands, found := a.operands.Take(query)
	if !found {
		operands = sqlparse.Operands(query)
	}
	a.operands.Put(query, operands)
	return operands
}

// MayKeep reports whether a prepared statement may be cached. That requires it to behave like a newly prepared
// statement when it runs again with the same signature. types is the result of ArgumentTypes.Of.
func MayKeep(query, types string) bool {
	if strings.IndexByte(types, otherOperand) >= 0 {
		return false
	}
	hasTextArgument := strings.ContainsFunc(types, func(t rune) bool { return byte(t) >= textType })
	if hasTextArgument {
		return sqlparse.IsReusable(query)
	}
	return true
}

// typeOf returns the type code of an argument that is not an operand. A nil slice gets the same code as nil.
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

// operandType returns the type code of a string argument that is used in arithmetic.
func operandType(arg any) byte {
	const maxDigits = len("YYYYMMDD") // In arithmetic with a date, MySQL would read further digits as a time of day.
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
