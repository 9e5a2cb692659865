package expression

import (
	"cmp"
	"encoding/json"
	"fmt"
	"math"
	"regexp"
	"strings"

	"github.com/qiao-tx/qiao/internal/exactjson"
)

// operator describes a binary operator.
type operator struct {
	// sign and word are the two spellings of the operator, such as "<=" and "le". Either may be empty.
	sign, word string
	// compute applies the operator to two values. It is nil for && and ||, which evaluate their right operand only if
	// necessary.
	compute func(a []any) (any, error)
}

// springLevels lists the binary operators of SpEL, Spring's expression language, by
// precedence, from lowest to highest.
var springLevels = [][]operator{
	{{"||", "or", nil}},
	{{"&&", "and", nil}},
	comparisonOperators,
	additiveOperators,
	{{"*", "", multiply}, {"/", "div", withFloatFallback(divide, divideFloats)}, {"%", "mod", withFloatFallback(remainder, math.Mod)}},
	{{"^", "", integerPower}},
}

// groovyLevels lists the binary operators of scripts by precedence, from lowest to highest.
var groovyLevels = [][]operator{
	{{"||", "", nil}},
	{{"&&", "", nil}},
	{{"^", "", exclusiveOr}},
	comparisonOperators,
	additiveOperators,
	{{"*", "", multiply}, {"/", "", withFloatFallback(groovyDivide, divideFloats)}, {"%", "", withFloatFallback(remainder, math.Mod)}},
	{{"**", "", power}},
}

var (
	comparisonOperators = []operator{
		{"==", "eq", func(a []any) (any, error) { return equal(a[0], a[1]), nil }},
		{"!=", "ne", func(a []any) (any, error) { return !equal(a[0], a[1]), nil }},
		{"<=", "le", comparisonOperator(func(order int) bool { return order <= 0 })},
		{">=", "ge", comparisonOperator(func(order int) bool { return order >= 0 })},
		{"<", "lt", comparisonOperator(func(order int) bool { return order < 0 })},
		{">", "gt", comparisonOperator(func(order int) bool { return order > 0 })},
		{"", "matches", matches},
		{"", "between", between},
	}
	additiveOperators = []operator{{"+", "", addOrConcatenate}, {"-", "", subtract}}
)

// exclusiveOr implements Groovy's ^. In SpEL, the same sign means a power.
func exclusiveOr(a []any) (any, error) {
	switch x := a[0].(type) {
	case bool:
		if y, ok := a[1].(bool); ok {
			return x != y, nil
		}
	case int64:
		if y, ok := a[1].(int64); ok {
			return x ^ y, nil
		}
	}
	return nil, fmt.Errorf("%s ^ %s: want two integers or two booleans; a power is written as 2 ** 3", Describe(a[0]), Describe(a[1]))
}

// springBoolean converts a value to a boolean as Spring does. It accepts booleans and strings such as "yes" and "off".
func springBoolean(v any) (bool, error) {
	if b, ok := v.(bool); ok {
		return b, nil
	}
	if s, ok := v.(string); ok {
		switch strings.ToLower(strings.TrimSpace(s)) {
		case "true", "on", "yes", "1":
			return true, nil
		case "false", "off", "no", "0":
			return false, nil
		}
	}
	return false, fmt.Errorf("%s is no boolean", Describe(v))
}

// groovyTruth converts a value to a boolean as Groovy does: null, zero and an empty string, list or map are false.
func groovyTruth(v any) bool {
	switch v := v.(type) {
	case nil:
		return false
	case bool:
		return v
	case string, []any, map[string]any:
		return size(v) > 0
	}
	return !isNumber(v) || !equal(v, int64(0))
}

// equal reports whether two values are deeply equal. Numbers are compared by value,
// whatever their types. A value that a service has sent as text also equals that
// text, so such a 42 equals "42".
func equal(a, b any) bool {
	if wasParsedFrom(a, b) || wasParsedFrom(b, a) {
		return true
	}
	a, b = Plain(a), Plain(b)
	switch x := a.(type) {
	case []any:
		y, ok := b.([]any)
		if !ok || len(x) != len(y) {
			return false
		}
		for i := range x {
			if !equal(x[i], y[i]) {
				return false
			}
		}
		return true
	case map[string]any:
		y, ok := b.(map[string]any)
		if !ok || len(x) != len(y) {
			return false
		}
		for key := range x {
			other, found := y[key]
			if !found || !equal(x[key], other) {
				return false
			}
		}
		return true
	}
	switch b.(type) {
	case []any, map[string]any:
		return false
	}
	if isNumber(a) && isNumber(b) {
		return !isNaN(a) && !isNaN(b) && compareNumbers(a, b) == 0
	}
	return a == b
}

// compareNumbers returns -1, 0 or 1 if a is less than, equal to or greater than b. It returns 0 if either is NaN.
func compareNumbers(a, b any) int {
	if isNaN(a) || isNaN(b) {
		return 0
	}
	if !Finite(a) || !Finite(b) {
		x, _ := toFloat(a)
		y, _ := toFloat(b)
		return cmp.Compare(x, y)
	}
	return exactjson.Compare(json.Number(numberText(a)), json.Number(numberText(b)))
}

// comparisonOperator returns an operator that compares its two operands, and passes their order (-1, 0 or 1) to holds.
func comparisonOperator(holds func(order int) bool) func(a []any) (any, error) {
	return func(a []any) (any, error) {
		order, err := compare(a[0], a[1])
		return err == nil && holds(order), err
	}
}

// compare orders two numbers or two strings, and returns -1, 0 or 1. As in Spring, null is less than every other value.
func compare(a, b any) (int, error) {
	a, b = Plain(a), Plain(b)
	switch {
	case a == nil && b == nil:
		return 0, nil
	case a == nil:
		return -1, nil
	case b == nil:
		return 1, nil
	case isNumber(a) && isNumber(b):
		return compareNumbers(a, b), nil
	}
	x, okA := a.(string)
	y, okB := b.(string)
	if !okA || !okB {
		return 0, fmt.Errorf("%s cannot be compared with %s", Describe(a), Describe(b))
	}
	return strings.Compare(x, y), nil
}

// addOrConcatenate implements +. If either operand is a string, it concatenates the operands as strings. Otherwise it adds them.
func addOrConcatenate(a []any) (any, error) {
	_, leftIsString := a[0].(string)
	_, rightIsString := a[1].(string)
	if leftIsString || rightIsString {
		return Text(a[0]) + Text(a[1]), nil
	}
	return sum(a)
}

// matches reports whether the regular expression a[1] matches the whole of a[0]. A number or boolean is converted to a
// string first.
func matches(a []any) (any, error) {
	pattern, ok := a[1].(string)
	if !ok {
		return nil, fmt.Errorf("matches: want a regular expression, found %s", Describe(a[1]))
	}
	re, err := regexp.Compile("^(?:" + pattern + ")$")
	if err != nil {
		return nil, fmt.Errorf("matches: %w", err)
	}
	switch a[0].(type) {
	case nil, []any, map[string]any:
		return false, nil
	}
	return re.MatchString(Text(a[0])), nil
}

// between implements "x between {low, high}". Both bounds are inclusive.
func between(a []any) (any, error) {
	bounds, ok := a[1].([]any)
	if !ok || len(bounds) != 2 {
		return nil, fmt.Errorf("between: want {low, high}, found %s", Describe(a[1]))
	}
	low, err := compare(a[0], bounds[0])
	if err != nil {
		return nil, err
	}
	high, err := compare(a[0], bounds[1])
	return low >= 0 && high <= 0, err
}
