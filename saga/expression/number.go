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

// This file implements arithmetic. A number is an int64, a float64, or a json.Number if neither type can hold all its
// digits. Operators compute exactly on the decimal form of their operands, as Java's BigDecimal does, so 0.1 + 0.2 is
// 0.3. A result that does not fit into 64 bits is a json.Number.
//
// Exact arithmetic would be misleading for an operand that was already rounded. For example, 1 / 3.0 is a float64 with
// 16 digits, and exactly three times that is 0.9999999999999999. With a rounded operand, an operator therefore also
// computes in float64, and returns the result with fewer digits. Rounding errors then cancel as they do in Java: 1 /
// 3.0 * 3 is 1.0.

// maxDigits limits the number of digits of an operand or result, both before and after the decimal point.
const maxDigits = 1000

// maxBits is the corresponding limit for the bits of an integer. A decimal digit needs less than four bits.
const maxBits = 4 * maxDigits

func isNumber(v any) bool {
	switch v.(type) {
	case int64, float64, json.Number:
		return true
	}
	return false
}

func isInteger(v any) bool {
	n, isJSONNumber := v.(json.Number)
	_, isInt := v.(int64)
	return isInt || (isJSONNumber && !strings.ContainsAny(n.String(), ".eE"))
}

// numberText formats a number. It returns "" for any other value.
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

// toRat converts the decimal form of a number to a fraction, so that the float64 0.1 becomes exactly 1/10.
func toRat(v any) (*big.Rat, error) {
	text := numberText(v)
	digits, exponent, _ := strings.Cut(strings.ToLower(text), "e")
	// The leading "0" makes a missing exponent count as zero.
	exponentValue, err := strconv.Atoi("0" + strings.TrimLeft(exponent, "+-"))
	if err != nil || exponentValue > maxDigits || len(digits) > maxDigits {
		return nil, fmt.Errorf("%s has more than %d digits", Describe(v), maxDigits)
	}
	r, ok := new(big.Rat).SetString(text)
	if !ok {
		return nil, fmt.Errorf("%s is no number", text)
	}
	return r, nil
}

// numberFromRat converts r, which must have a finite decimal form, to a number. If allowInteger is false, the number is
// never an integer: 2 becomes 2.0.
func numberFromRat(r *big.Rat, allowInteger bool) (any, error) {
	places, _ := r.FloatPrec()
	if places > maxDigits || r.Num().BitLen() > maxBits {
		return nil, fmt.Errorf("the result has more than %d digits", maxDigits)
	}
	text := r.FloatString(places)
	if places == 0 && !allowInteger {
		text += ".0"
	}
	return exactjson.Number(json.Number(text)), nil
}

// roundedDigits is the number of significant digits from which a float64 is assumed to have been rounded.
const roundedDigits = 16

// wasRounded reports whether a number is probably the result of a rounding.
func wasRounded(v any) bool {
	f, ok := v.(float64)
	if !ok {
		return false
	}
	mantissa, _, _ := strings.Cut(strconv.FormatFloat(f, 'e', -1, 64), "e")
	return len(strings.TrimPrefix(mantissa, "-")) > roundedDigits // The length includes the decimal point.
}

// shorterResult returns the exact result of an operation on the operands a, unless an operand was rounded. In that case
// it also computes the operation in float64 with floatOp, and returns the result with the shorter text.
func shorterResult(exact any, a []any, floatOp func(x, y float64) float64) any {
	if !wasRounded(a[0]) && !wasRounded(a[1]) {
		return exact
	}
	x, _ := toFloat(a[0])
	y, _ := toFloat(a[1])
	f := floatOp(x, y)
	if math.IsInf(f, 0) || len(numberText(f)) >= len(numberText(exact)) {
		return exact
	}
	return f
}

// arithmetic builds a binary operator from three implementations. intOp is the fast path for two int64 values, and
// returns false if the result might overflow. exactOp is the exact operation. floatOp is used for rounded and
// non-finite operands.
func arithmetic(sign string, intOp func(a, b int64) (int64, bool), exactOp func(z, a, b *big.Rat) *big.Rat, floatOp func(a, b float64) float64) func(a []any) (any, error) {
	return func(a []any) (any, error) {
		intX, xIsInt := a[0].(int64)
		intY, yIsInt := a[1].(int64)
		if xIsInt && yIsInt {
			if z, fits := intOp(intX, intY); fits {
				return z, nil
			}
		}

		x, y, err := ratOperands(a, sign)
		if err != nil {
			return nil, wrapIfNonFinite(err, a, floatOp)
		}
		v, err := numberFromRat(exactOp(x, x, y), isInteger(a[0]) && isInteger(a[1]))
		if err != nil {
			return nil, err
		}
		return shorterResult(v, a, floatOp), nil
	}
}

// ratOperands converts the two operands of the operator sign to fractions.
func ratOperands(a []any, sign string) (x, y *big.Rat, err error) {
	if !isNumber(a[0]) || !isNumber(a[1]) {
		return nil, nil, fmt.Errorf("%s %s %s: want numbers", Describe(a[0]), sign, Describe(a[1]))
	}
	x, err = toRat(a[0])
	if err != nil {
		return nil, nil, err
	}
	y, err = toRat(a[1])
	return x, y, err
}

// The operators +, - and * on numbers.
var (
	sum      = arithmetic("+", addInts, (*big.Rat).Add, func(a, b float64) float64 { return a + b })
	subtract = arithmetic("-", subtractInts, (*big.Rat).Sub, func(a, b float64) float64 { return a - b })
	multiply = arithmetic("*", multiplyInts, (*big.Rat).Mul, func(a, b float64) float64 { return a * b })
)

// addInts returns a + b. Without an overflow, the sum is greater than a exactly if b is positive.
func addInts(a, b int64) (c int64, fits bool) {
	c = a + b
	return c, (c > a) == (b > 0)
}

// subtractInts returns a - b. Without an overflow, the difference is less than a exactly if b is positive.
func subtractInts(a, b int64) (c int64, fits bool) {
	c = a - b
	return c, (c < a) == (b > 0)
}

// multiplyInts returns a * b. The product is certain to fit only if both factors fit
// into 32 bits. The lower bound is checked separately, because negating the smallest
// int64 overflows.
func multiplyInts(a, b int64) (c int64, fits bool) {
	return a * b, max(a, -a, b, -b) <= math.MaxInt32 && min(a, b) > math.MinInt32
}

// divide implements SpEL's division, which follows Java. The quotient of two integers is truncated. Any other quotient
// has the precision of a float64, and is infinite if a nonzero number is divided by zero.
func divide(a []any) (any, error) {
	bothIntegers := isInteger(a[0]) && isInteger(a[1])
	x, y, err := ratOperands(a, "/")
	switch {
	case err != nil:
		return nil, err
	case y.Sign() == 0 && (bothIntegers || x.Sign() == 0):
		return nil, divisionByZero(a[0])
	case y.Sign() == 0:
		return math.Inf(x.Sign()), nil
	}
	x.Quo(x, y)
	if bothIntegers {
		return numberFromRat(truncated(x), true /* allowInteger */)
	}
	f, _ := x.Float64()
	return shorterResult(f, a, divideFloats), nil
}

func divideFloats(x, y float64) float64 { return x / y }

// groovyDivide implements Groovy's division, which divides as BigDecimal does even for integers: 1 / 2 is 0.5. A quotient
// without a finite decimal form is rounded as in org.codehaus.groovy.runtime.typehandling.BigDecimalMath.
func groovyDivide(a []any) (any, error) {
	const extraPrecision, minPlaces = 10, 10
	x, y, err := ratOperands(a, "/")
	if err != nil {
		return nil, err
	}
	if y.Sign() == 0 {
		return nil, divisionByZero(a[0])
	}
	digitsX, placesX := countDigits(x)
	digitsY, placesY := countDigits(y)
	x.Quo(x, y)
	if _, isFiniteDecimal := x.FloatPrec(); !isFiniteDecimal {
		// integerDigits is the number of digits before the point. Below 1, it is zero or negative: -2 for 0.00333….
		integerDigits, _ := countDigits(new(big.Rat).SetInt(truncated(x).Num()))
		if x.Num().CmpAbs(x.Denom()) < 0 {
			integerDigits = -leadingZeros(x)
		}
		// Round to the given number of significant digits, but to no more than maxPlaces digits after the point.
		precision := max(digitsX, digitsY) + extraPrecision
		maxPlaces := max(placesX, placesY, minPlaces)
		places := min(precision-integerDigits, maxPlaces)
		if _, ok := x.SetString(x.FloatString(places)); !ok {
			return nil, fmt.Errorf("%s / %s is no number", Describe(a[0]), Describe(a[1]))
		}
	}
	v, err := numberFromRat(x, placesX <= placesY /* allowInteger */)
	if err != nil {
		return nil, err
	}
	return shorterResult(v, a, divideFloats), nil
}

// countDigits returns the number of significant digits of r, and the number of digits after the decimal point. r must
// have a finite decimal form.
func countDigits(r *big.Rat) (digits, places int) {
	places, _ = r.FloatPrec()
	unsigned := strings.TrimPrefix(r.FloatString(places), "-")
	significant := strings.TrimLeft(strings.Replace(unsigned, ".", "", 1), "0")
	return max(len(significant), 1), places
}

// leadingZeros counts the zeros between the point and the first digit of a fraction.
func leadingZeros(r *big.Rat) (n int) {
	ten := big.NewRat(10, 1)
	rest := new(big.Rat).Abs(r)
	rest.Mul(rest, ten)
	for rest.Num().Cmp(rest.Denom()) < 0 { // rest < 1
		n++
		rest.Mul(rest, ten)
	}
	return n
}

func divisionByZero(v any) error { return fmt.Errorf("division of %s by zero", Describe(v)) }

// remainder implements %. The result has the sign of the first operand.
func remainder(a []any) (any, error) {
	x, y, err := ratOperands(a, "%")
	if err != nil {
		return nil, err
	}
	if y.Sign() == 0 {
		return nil, divisionByZero(a[0])
	}
	times := truncated(new(big.Rat).Quo(x, y))
	return numberFromRat(x.Sub(x, times.Mul(times, y)), isInteger(a[0]) && isInteger(a[1]))
}

func truncated(r *big.Rat) *big.Rat { return new(big.Rat).SetInt(new(big.Int).Quo(r.Num(), r.Denom())) }

// power raises the first operand to the second. The result is exact for integers with a non-negative exponent, and a
// float64 otherwise.
func power(a []any) (any, error) {
	x, y, err := ratOperands(a, "^")
	if err != nil {
		return nil, wrapIfNonFinite(err, a, math.Pow)
	}
	if isInteger(a[0]) && isInteger(a[1]) && y.Sign() >= 0 {
		resultBits := new(big.Int).Mul(big.NewInt(int64(x.Num().BitLen())), y.Num())
		if !y.Num().IsInt64() || resultBits.Cmp(big.NewInt(maxBits)) > 0 {
			return nil, wrapIfNonFinite(errors.New("the result of ^ is too large"), a, math.Pow)
		}
		return numberFromRat(new(big.Rat).SetInt(new(big.Int).Exp(x.Num(), y.Num(), nil)), true /* allowInteger */)
	}
	base, _ := x.Float64()
	exponent, _ := y.Float64()
	f := math.Pow(base, exponent)
	if math.IsNaN(f) || math.IsInf(f, 0) {
		return nil, nonFinite{fmt.Errorf("%s ^ %s is no number", Describe(a[0]), Describe(a[1])), f}
	}
	return f, nil
}

// integerPower implements SpEL's ^. It is like power, but two integers give an integer, so 2 ^ -1 is 0.
func integerPower(a []any) (any, error) {
	v, err := power(a)
	if err != nil {
		return v, err
	}
	if f, isFloat := v.(float64); isFloat && isInteger(a[0]) && isInteger(a[1]) {
		return int64(f), nil
	}
	return v, nil
}

// ceilOrFloor returns Math.ceil if up is true, and Math.floor otherwise. As in Java, the result is not of an integer type:
// the floor of 2.5 is 2.0.
func ceilOrFloor(up bool) func(a []any) (any, error) {
	return withOneArgument(func(v any) (any, error) {
		if !isNumber(v) {
			return nil, fmt.Errorf("%s is no number", Describe(v))
		}
		r, err := toRat(v)
		if f, ok := v.(float64); ok && !Finite(f) {
			return nil, nonFinite{err, f}
		}
		if err != nil {
			return nil, err
		}
		// The ceiling of r is the negated floor of -r.
		if up {
			r.Neg(r)
		}
		// Div, unlike Quo, rounds towards negative infinity, given that the denominator is positive.
		r.SetInt(new(big.Int).Div(r.Num(), r.Denom()))
		if up {
			r.Neg(r)
		}
		return numberFromRat(r, false /* allowInteger */)
	})
}

// toInteger drops the fraction of a number.
func toInteger(v any) (any, error) {
	r, err := toRat(v)
	if err != nil {
		return nil, err
	}
	return numberFromRat(truncated(r), true /* allowInteger */)
}

func toFloat(v any) (float64, error) { return strconv.ParseFloat(numberText(v), 64) }
