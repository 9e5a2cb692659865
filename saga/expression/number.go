package expression

import (
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"math/big"
	"strconv"
	"strings"

	"github.com/qiao-tx/qiao/internal/exactjson"
)

// Numbers are int64, float64 and, where neither has all digits, json.Number. They are
// computed as they are written, as Java's BigDecimal does: 0.1 + 0.2 is 0.3. A result
// beyond 64 bits is a json.Number.
//
// What was rounded to a float64 is not exact as it is written: 1 / 3.0 has 16 digits. What is
// computed with it is the shorter one of the exact result and that of float64s, in which
// rounding errors end as in Java: 1 / 3.0 * 3 is 1.0.

// maxDigits bounds a number that is computed with, before and behind the point.
const maxDigits = 1000

func isNumber(v any) bool {
	switch v.(type) {
	case int64, float64, json.Number:
		return true
	}
	return false
}

func isInteger(v any) bool {
	n, isText := v.(json.Number)
	_, isInt := v.(int64)
	return isInt || isText && !strings.ContainsAny(n.String(), ".eE")
}

// numberText is a number as text.
func numberText(v any) string {
	switch v := v.(type) {
	case int64:
		return strconv.FormatInt(v, 10)
	case float64:
		return strconv.FormatFloat(v, 'g', -1, 64)
	case json.Number:
		return v.String()
	}
	return ""
}

// exact returns the value of a number.
func exact(v any) (*big.Rat, error) {
	text := numberText(v)
	digits, exponent, _ := strings.Cut(strings.ToLower(text), "e")
	power, err := strconv.Atoi("0" + strings.TrimLeft(exponent, "+-"))
	if err != nil || power > maxDigits || len(digits) > maxDigits {
		return nil, fmt.Errorf("%s has more than %d digits", Describe(v), maxDigits)
	}
	r, ok := new(big.Rat).SetString(text)
	if !ok {
		return nil, fmt.Errorf("%s is no number", text)
	}
	return r, nil
}

// result returns a value whose decimals end, as a whole number or one with a fraction.
func result(r *big.Rat, whole bool) (any, error) {
	places, _ := r.FloatPrec()
	if places > maxDigits || r.Num().BitLen() > 4*maxDigits {
		return nil, fmt.Errorf("the result has more than %d digits", maxDigits)
	}
	text := r.FloatString(places)
	if places == 0 && !whole {
		text += ".0"
	}
	return exactjson.Number(json.Number(text)), nil
}

// roundedDigits is how many digits a float64 has at least that was rounded.
const roundedDigits = 16

// wasRounded reports whether a number is probably the result of a rounding.
func wasRounded(v any) bool {
	f, ok := v.(float64)
	if !ok {
		return false
	}
	mantissa, _, _ := strings.Cut(strconv.FormatFloat(f, 'e', -1, 64), "e")
	return len(strings.TrimPrefix(mantissa, "-")) > roundedDigits // and the point
}

// shorterResult returns the shorter one of an exact result and that of float64s, if an operand was
// rounded.
func shorterResult(exact any, a []any, of func(x, y float64) float64) any {
	if !wasRounded(a[0]) && !wasRounded(a[1]) {
		return exact
	}
	x, _ := toFloat(a[0])
	y, _ := toFloat(a[1])
	f := of(x, y)
	if math.IsInf(f, 0) || len(numberText(f)) >= len(numberText(exact)) {
		return exact
	}
	return f
}

// arithmetic computes with two numbers; whole is the short way for integers, and false
// when its result would not fit.
func arithmetic(sign string, whole func(a, b int64) (int64, bool), of func(z, a, b *big.Rat) *big.Rat, float func(a, b float64) float64) func(a []any) (any, error) {
	return func(a []any) (any, error) {
		if x, ok := a[0].(int64); ok {
			if y, ok := a[1].(int64); ok {
				if z, fits := whole(x, y); fits {
					return z, nil
				}
			}
		}
		x, y, err := operands(a, sign)
		if err != nil {
			return nil, withFloat(err, a, float)
		}
		v, err := result(of(x, x, y), isInteger(a[0]) && isInteger(a[1]))
		if err != nil {
			return nil, err
		}
		return shorterResult(v, a, float), nil
	}
}

func operands(a []any, sign string) (x, y *big.Rat, err error) {
	if !isNumber(a[0]) || !isNumber(a[1]) {
		return nil, nil, fmt.Errorf("%s %s %s: want numbers", Describe(a[0]), sign, Describe(a[1]))
	}
	x, err = exact(a[0])
	if err == nil {
		y, err = exact(a[1])
	}
	return x, y, err
}

var (
	sum = arithmetic("+", func(a, b int64) (int64, bool) { c := a + b; return c, (c > a) == (b > 0) },
		(*big.Rat).Add, func(a, b float64) float64 { return a + b })
	subtract = arithmetic("-", func(a, b int64) (int64, bool) { c := a - b; return c, (c < a) == (b > 0) },
		(*big.Rat).Sub, func(a, b float64) float64 { return a - b })
	multiply = arithmetic("*", func(a, b int64) (int64, bool) {
		return a * b, max(a, -a, b, -b) <= math.MaxInt32 && min(a, b) > math.MinInt32
	}, (*big.Rat).Mul, func(a, b float64) float64 { return a * b })
)

// divide drops the fraction if both numbers are whole. Else it has the digits of a
// float64, and a division by zero is infinite, as in Java.
func divide(a []any) (any, error) {
	whole := isInteger(a[0]) && isInteger(a[1])
	x, y, err := operands(a, "/")
	switch {
	case err != nil:
		return nil, err
	case y.Sign() == 0 && (whole || x.Sign() == 0):
		return nil, zero(a[0])
	case y.Sign() == 0:
		return math.Inf(x.Sign()), nil
	}
	x.Quo(x, y)
	if whole {
		return result(truncated(x), true)
	}
	f, _ := x.Float64()
	return shorterResult(f, a, divideFloats), nil
}

func divideFloats(x, y float64) float64 { return x / y }

// quotient is Groovy's division, which is that of BigDecimals for whole numbers as well. A
// fraction that does not end is rounded (org.codehaus.groovy.runtime.typehandling.BigDecimalMath).
func quotient(a []any) (any, error) {
	const moreDigits, leastPlaces = 10, 10
	x, y, err := operands(a, "/")
	if err != nil {
		return nil, err
	}
	if y.Sign() == 0 {
		return nil, zero(a[0])
	}
	digitsX, placesX := countDigits(x)
	digitsY, placesY := countDigits(y)
	x.Quo(x, y)
	if _, ends := x.FloatPrec(); !ends {
		digits, _ := countDigits(new(big.Rat).SetInt(truncated(x).Num()))
		if x.Num().CmpAbs(x.Denom()) < 0 {
			digits = -leadingZeros(x)
		}
		places := min(max(digitsX, digitsY)+moreDigits-digits, max(placesX, placesY, leastPlaces))
		if _, ok := x.SetString(x.FloatString(places)); !ok {
			return nil, fmt.Errorf("%s / %s is no number", Describe(a[0]), Describe(a[1]))
		}
	}
	v, err := result(x, placesX <= placesY)
	if err != nil {
		return nil, err
	}
	return shorterResult(v, a, divideFloats), nil
}

// countDigits counts the digits of a number whose decimals end, and those behind the point.
func countDigits(r *big.Rat) (digits, places int) {
	places, _ = r.FloatPrec()
	text := strings.TrimLeft(strings.Replace(strings.TrimPrefix(r.FloatString(places), "-"), ".", "", 1), "0")
	return max(len(text), 1), places
}

// leadingZeros counts the zeros between the point and the first digit of a fraction.
func leadingZeros(r *big.Rat) (n int) {
	ten, rest := big.NewRat(10, 1), new(big.Rat).Abs(r)
	for rest.Mul(rest, ten); rest.Num().Cmp(rest.Denom()) < 0; rest.Mul(rest, ten) {
		n++
	}
	return n
}

func zero(v any) error { return fmt.Errorf("division of %s by zero", Describe(v)) }

// remainder has the sign of the first number.
func remainder(a []any) (any, error) {
	x, y, err := operands(a, "%")
	if err != nil {
		return nil, err
	}
	if y.Sign() == 0 {
		return nil, zero(a[0])
	}
	times := truncated(new(big.Rat).Quo(x, y))
	return result(x.Sub(x, times.Mul(times, y)), isInteger(a[0]) && isInteger(a[1]))
}

func truncated(r *big.Rat) *big.Rat { return new(big.Rat).SetInt(new(big.Int).Quo(r.Num(), r.Denom())) }

// power is exact for whole numbers.
func power(a []any) (any, error) {
	x, y, err := operands(a, "^")
	if err != nil {
		return nil, withFloat(err, a, math.Pow)
	}
	if isInteger(a[0]) && isInteger(a[1]) && y.Sign() >= 0 {
		if !y.Num().IsInt64() || int64(x.Num().BitLen())*y.Num().Int64() > 4*maxDigits {
			return nil, withFloat(errors.New("the result of ^ is too large"), a, math.Pow)
		}
		return result(new(big.Rat).SetInt(new(big.Int).Exp(x.Num(), y.Num(), nil)), true)
	}
	f, _ := x.Float64()
	g, _ := y.Float64()
	f = math.Pow(f, g)
	if math.IsNaN(f) || math.IsInf(f, 0) {
		return nil, nonFinite{fmt.Errorf("%s ^ %s is no number", Describe(a[0]), Describe(a[1])), f}
	}
	return f, nil
}

// integerPower is Spring's ^: that of whole numbers is whole, so that 2 ^ -1 is 0.
func integerPower(a []any) (any, error) {
	v, err := power(a)
	f, isFloat := v.(float64)
	if err != nil || !isFloat || !isInteger(a[0]) || !isInteger(a[1]) {
		return v, err
	}
	return int64(f), nil
}

// rounded rounds to whole numbers that have a fraction, as Java's Math does.
func rounded(up bool) func(a []any) (any, error) {
	return one(func(v any) (any, error) {
		if !isNumber(v) {
			return nil, fmt.Errorf("%s is no number", Describe(v))
		}
		r, err := exact(v)
		if f, ok := v.(float64); ok && !Finite(f) {
			return nil, nonFinite{err, f}
		}
		if err != nil {
			return nil, err
		}
		if up {
			r.Neg(r)
		}
		// Div, unlike Quo, rounds down, as the denominator is positive.
		r.SetInt(new(big.Int).Div(r.Num(), r.Denom()))
		if up {
			r.Neg(r)
		}
		return result(r, false)
	})
}

// toInteger drops the fraction of a number.
func toInteger(v any) (any, error) {
	r, err := exact(v)
	if err != nil {
		return nil, err
	}
	return result(truncated(r), true)
}

func toFloat(v any) (float64, error) { return strconv.ParseFloat(numberText(v), 64) }
