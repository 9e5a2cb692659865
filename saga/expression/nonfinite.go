package expression

import (
	"cmp"
	"math"
	"slices"
)

// nonFinite is the error of an exact operation for which floating-point arithmetic would give NaN or an infinity, such
// as 0.0 / 0. The evaluation continues with the floating-point value. It fails with the error only if its final result
// is not finite either.
type nonFinite struct {
	error
	value float64
}

// withFloatFallback wraps the operator op so that its errors carry the floating-point result if that is not finite (see
// wrapIfNonFinite). The error of an operation on two integers is left as it is, because integers have no infinity.
func withFloatFallback(op func(a []any) (any, error), float func(x, y float64) float64) func(a []any) (any, error) {
	return func(a []any) (any, error) {
		v, err := op(a)
		if err == nil || (isInteger(a[0]) && isInteger(a[1])) {
			return v, err
		}
		return nil, wrapIfNonFinite(err, a, float)
	}
}

// wrapIfNonFinite wraps err in a nonFinite if an operand or the floating-point result is not finite. Otherwise it returns
// err.
func wrapIfNonFinite(err error, a []any, float func(x, y float64) float64) error {
	x, errX := toFloat(a[0])
	y, errY := toFloat(a[1])
	if errX != nil || errY != nil { // An operand is not a number that a float64 can hold.
		return err
	}
	f := float(x, y)
	if Finite([]any{x, y, f}) {
		return err
	}
	return nonFinite{err, f}
}

// tolerate replaces a nonFinite error with its floating-point value, so that the evaluation can continue. It remembers
// the first of these errors for finish.
func (w *budget) tolerate(v any, err error) (any, error) {
	if n, ok := err.(nonFinite); ok {
		w.nonFinite = cmp.Or(w.nonFinite, n.error)
		return n.value, nil
	}
	return v, err
}

// finish checks the result of a whole expression or script. If the result is not finite and tolerate has suppressed an
// error, finish returns that error.
func (w *budget) finish(v any, err error) (any, error) {
	if err == nil && w.nonFinite != nil && !Finite(v) {
		return nil, w.nonFinite
	}
	return v, err
}

// Finite reports whether a value is free of NaN and infinities, which JSON cannot hold.
func Finite(v any) bool {
	switch v := v.(type) {
	case float64:
		return !math.IsNaN(v) && !math.IsInf(v, 0)
	case []any:
		return !slices.ContainsFunc(v, func(item any) bool { return !Finite(item) })
	case map[string]any:
		for _, item := range v {
			if !Finite(item) {
				return false
			}
		}
	}
	return true
}

func isNaN(v any) bool {
	f, ok := v.(float64)
	return ok && math.IsNaN(f)
}
