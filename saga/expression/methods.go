package expression

import (
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// method calls the named method on v. It supports the methods of Java's String, List, Map and number types that state
// machines commonly use. On a map, a getter such as getAge() reads the key "age".
func method(v any, name string, arguments []any) (any, error) {
	if v == nil {
		return nil, fmt.Errorf("%s() of null; write ?.%s() if it may be missing", name, name)
	}
	c, ok := ofType(v)[name]
	if !ok {
		field, isGetter := getter(name)
		m, isMap := v.(map[string]any)
		if isGetter && isMap && len(arguments) == 0 {
			return m[field], nil
		}
		c, ok = ofAll(v)[name]
	}
	if !ok {
		return nil, fmt.Errorf("%s has no method %s()", Describe(v), name)
	}
	if len(arguments) < c.least || len(arguments) > c.most {
		return nil, fmt.Errorf("%s() of %s takes %d to %d arguments, found %d", name, Describe(v), c.least, c.most, len(arguments))
	}
	return c.do(arguments)
}

// ofType returns the methods of v's type by name, bound to v.
func ofType(v any) map[string]call {
	switch v := v.(type) {
	case string:
		return ofText(v)
	case []any:
		return ofList(v)
	case map[string]any:
		return ofObject(v)
	case int64, float64, json.Number:
		return ofNumber(v)
	}
	return nil
}

// call is a method that is bound to its receiver, with the minimum and maximum number of its arguments.
type call struct {
	least, most int
	do          func(a []any) (any, error)
}

// plainly returns a method that takes exactly n arguments and cannot fail.
func plainly(n int, f func(a []any) any) call {
	return call{n, n, func(a []any) (any, error) { return f(a), nil }}
}

// getter turns getAge or isAdult into age or adult.
func getter(name string) (field string, ok bool) {
	for _, prefix := range []string{"get", "is"} {
		rest, found := strings.CutPrefix(name, prefix)
		if found && rest != "" && rest[0] >= 'A' && rest[0] <= 'Z' {
			return strings.ToLower(rest[:1]) + rest[1:], true
		}
	}
	return "", false
}

// ofAll returns the methods that values of every type have.
func ofAll(v any) map[string]call {
	return map[string]call{
		"equals":       plainly(1, func(a []any) any { return equal(v, a[0]) }),
		"toString":     plainly(0, func([]any) any { return Text(v) }),
		"booleanValue": plainly(0, func([]any) any { return v == true }),
		"name":         plainly(0, func([]any) any { return Text(v) }),
	}
}

func ofList(items []any) map[string]call {
	position := func(v any) int { return slices.IndexFunc(items, func(x any) bool { return equal(x, v) }) }
	return map[string]call{
		"size":     plainly(0, func([]any) any { return int64(len(items)) }),
		"length":   plainly(0, func([]any) any { return int64(len(items)) }),
		"isEmpty":  plainly(0, func([]any) any { return len(items) == 0 }),
		"contains": plainly(1, func(a []any) any { return position(a[0]) >= 0 }),
		"indexOf":  plainly(1, func(a []any) any { return int64(position(a[0])) }),
		"get":      {1, 1, func(a []any) (any, error) { return index(items, a[0]) }},
	}
}

func ofObject(m map[string]any) map[string]call {
	return map[string]call{
		"size":        plainly(0, func([]any) any { return int64(len(m)) }),
		"isEmpty":     plainly(0, func([]any) any { return len(m) == 0 }),
		"get":         plainly(1, func(a []any) any { return m[Text(a[0])] }),
		"containsKey": plainly(1, func(a []any) any { _, ok := m[Text(a[0])]; return ok }),
		"getOrDefault": plainly(2, func(a []any) any {
			if v, ok := m[Text(a[0])]; ok {
				return v
			}
			return a[1]
		}),
		"containsValue": plainly(1, func(a []any) any {
			for _, v := range m {
				if equal(v, a[0]) {
					return true
				}
			}
			return false
		}),
		"keySet": plainly(0, func([]any) any {
			all := make([]any, 0, len(m))
			for _, key := range keys(m) {
				all = append(all, key)
			}
			return all
		}),
		"values": plainly(0, func([]any) any {
			all := make([]any, 0, len(m))
			for _, key := range keys(m) {
				all = append(all, m[key])
			}
			return all
		}),
	}
}

func ofNumber(v any) map[string]call {
	whole := call{0, 0, func([]any) (any, error) { return toInteger(v) }}
	broken := call{0, 0, func([]any) (any, error) { return toFloat(v) }}
	// withOperator adapts an operator to a method of java.math.BigDecimal.
	withOperator := func(operator func(a []any) (any, error)) call {
		return call{1, 1, func(a []any) (any, error) { return operator([]any{v, a[0]}) }}
	}
	return map[string]call{
		"add": withOperator(sum), "subtract": withOperator(subtract), "multiply": withOperator(multiply),
		"abs":      {0, 0, func([]any) (any, error) { return absolute([]any{v}) }},
		"negate":   {0, 0, func([]any) (any, error) { return subtract([]any{int64(0), v}) }},
		"signum":   plainly(0, func([]any) any { return int64(compareNumbers(v, int64(0))) }),
		"intValue": whole, "longValue": whole,
		"doubleValue": broken, "floatValue": broken,
		"compareTo": {1, 1, func(a []any) (any, error) {
			order, err := compare(v, a[0])
			return int64(order), err
		}},
	}
}

// statics holds the supported static methods of java.lang, as in T(Math).max(a, b).
var statics = map[string]func(a []any) (any, error){
	"Math.max":             extreme(1),
	"Math.min":             extreme(-1),
	"Math.abs":             absolute,
	"Math.floor":           rounded(false),
	"Math.ceil":            rounded(true),
	"Integer.parseInt":     parseInteger,
	"Integer.valueOf":      parseInteger,
	"Long.parseLong":       parseInteger,
	"Long.valueOf":         parseInteger,
	"Double.parseDouble":   parseFloat,
	"Double.valueOf":       parseFloat,
	"Boolean.parseBoolean": func(a []any) (any, error) { return len(a) == 1 && strings.EqualFold(Text(a[0]), "true"), nil },
	"String.valueOf":       one(func(v any) (any, error) { return Text(v), nil }),
}

// one adapts f to an argument list, which must have exactly one element.
func one(f func(v any) (any, error)) func(a []any) (any, error) {
	return func(a []any) (any, error) {
		if len(a) != 1 {
			return nil, fmt.Errorf("want one argument, found %d", len(a))
		}
		return f(a[0])
	}
}

// extreme returns Math.max if wanted is 1, and Math.min if it is -1.
func extreme(wanted int) func(a []any) (any, error) {
	return func(a []any) (any, error) {
		if len(a) != 2 {
			return nil, fmt.Errorf("want two arguments, found %d", len(a))
		}
		o, err := compare(a[0], a[1])
		if o == -wanted {
			return a[1], err
		}
		return a[0], err
	}
}

func absolute(a []any) (any, error) {
	return one(func(v any) (any, error) {
		if !isNumber(v) {
			return nil, fmt.Errorf("abs of %s", Describe(v))
		}
		if compareNumbers(v, int64(0)) < 0 {
			return subtract([]any{int64(0), v})
		}
		return v, nil
	})(a)
}

func parseInteger(a []any) (any, error) {
	return one(func(v any) (any, error) {
		n, err := strconv.ParseInt(Text(v), 10, 64)
		if err != nil {
			return nil, fmt.Errorf("%s is no whole number", Describe(v))
		}
		return n, nil
	})(a)
}

func parseFloat(a []any) (any, error) {
	return one(func(v any) (any, error) {
		n, err := strconv.ParseFloat(Text(v), 64)
		if err != nil {
			return nil, fmt.Errorf("%s is no number", Describe(v))
		}
		return n, nil
	})(a)
}
