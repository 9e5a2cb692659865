package expression

import (
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/saga/internal/fromtext"
)

// A value may arrive from a service as text, such as the body 42 of a text/plain
// response, or a 64-bit integer in protobuf's JSON form. It could then be meant as a
// number or as a string. Such a value is a fromtext.Scalar, which holds both the
// parsed Value and the original Text. This file lets expressions use it in either
// way. For example, it equals both 42 and '42'.

// toOperand normalizes a value like Plain, but keeps a fromtext.Scalar, so that operators can still use the text from
// which the value was parsed.
func toOperand(v any) any {
	if isFromText(v) {
		return v
	}
	return Plain(v)
}

func isFromText(v any) bool {
	_, ok := v.(fromtext.Scalar)
	return ok
}

// wasParsedFrom reports whether v is a fromtext.Scalar that was parsed from the given text. Line breaks at the end of the
// text are ignored.
func wasParsedFrom(v, text any) bool {
	scalar, ok := v.(fromtext.Scalar)
	s, isString := text.(string)
	return ok && isString && scalar.Text == strings.TrimRight(s, "\r\n")
}

// equalityOperations lists the operators and methods that compare with the function equal. They accept a fromtext.Scalar as it
// is, because equal checks both its value and its text.
var equalityOperations = []string{"==", "!=", "equals", "contains", "containsValue", "indexOf"}

// valueOrText wraps f, the operator or method with the given name, so that it accepts fromtext.Scalar arguments. The
// wrapper calls f with their values first, and with their texts if that fails. For example, startsWith fails on the
// number 42, and is then applied to the text "42".
func valueOrText(name string, f func(a []any) (any, error)) func(a []any) (any, error) {
	return func(a []any) (any, error) {
		if !slices.ContainsFunc(a, isFromText) {
			return f(a)
		}
		if slices.Contains(equalityOperations, name) {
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
		// A nonFinite error carries a result, so it does not count as a failure here.
		_, hasResult := err.(nonFinite)
		if err != nil && !hasResult {
			if v, err := f(texts); err == nil {
				return v, nil
			}
		}
		return v, err
	}
}
