package expression

import (
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/saga/internal/fromtext"
)

// operand is Plain, except that a value which arrived as text remembers that.
func operand(v any) any {
	if isFromText(v) {
		return v
	}
	return Plain(v)
}

func isFromText(v any) bool {
	_, ok := v.(fromtext.Scalar)
	return ok
}

// arrivedAs reports whether v was read from text, apart from the end of its line.
func arrivedAs(v, text any) bool {
	scalar, ok := v.(fromtext.Scalar)
	s, isString := text.(string)
	return ok && isString && scalar.Text == strings.TrimRight(s, "\r\n")
}

// equalities are the operators and methods that compare with equal, which looks at both value and text.
var equalities = []string{"==", "!=", "equals", "contains", "containsValue", "indexOf"}

// valueOrText returns the operator or method f for arguments that may have arrived as text. It computes with their
// values, and with their texts if that fails, as startsWith does on a number.
func valueOrText(name string, f func(a []any) (any, error)) func(a []any) (any, error) {
	return func(a []any) (any, error) {
		if !slices.ContainsFunc(a, isFromText) {
			return f(a)
		}
		if slices.Contains(equalities, name) {
			if v, err := f(a); err == nil {
				return v, nil
			}
		}
		values, texts := slices.Clone(a), slices.Clone(a)
		for i := range a {
			if s, ok := a[i].(fromtext.Scalar); ok {
				values[i], texts[i] = s.Value, s.Text
			}
		}
		v, err := f(values)
		if _, computed := err.(nonFinite); err != nil && !computed {
			if v, err := f(texts); err == nil {
				return v, nil
			}
		}
		return v, err
	}
}
