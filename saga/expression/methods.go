package expression

import (
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// callMethod calls the named method on v. It supports the methods of Java's String, List, Map and number types that state
// machines commonly use. On a map, a getter such as getAge() reads the key "age".
func callMethod(v any, name string, arguments []any) (any, error) {
	if v == nil {
		return nil, fmt.Errorf("%s() of null; write ?.%s() if it may be missing", name, name)
	}
	bound, ok := methodsOf(v)[name]
	if !ok {
		field, isGetter := getterField(name)
		m, isMap := v.(map[string]any)
		if isGetter && isMap && len(arguments) == 0 {
			return m[field], nil
		}
		bound, ok = commonMethods(v)[name]
	}
	if !ok {
		return nil, fmt.Errorf("%s has no method %s()", Describe(v), name)
	}
	if len(arguments) < bound.minArgs || len(arguments) > bound.maxArgs {
		return nil, fmt.Errorf("%s() of %s takes %d to %d arguments, found %d", name, Describe(v), bound.minArgs, bound.maxArgs, len(arguments))
	}
	return bound.invoke(arguments)
}

// methodsOf returns the methods of v's type by name, bound to v.
func methodsOf(v any) map[string]boundMethod {
	switch v := v.(type) {
	case string:
		return stringMethods(v)
	case []any:
		return listMethods(v)
	case map[string]any:
		return mapMethods(v)
	case int64, float64, json.Number:
		return numberMethods(v)
	}
	return nil
}

// boundMethod is a method that is bound to its receiver, with the minimum and maximum number of its arguments.
type boundMethod struct {
	minArgs, maxArgs int
	invoke           func(a []any) (any, error)
}

// fixedArity returns a method that takes exactly n arguments and cannot fail.
func fixedArity(n int, f func(a []any) any) boundMethod {
	return boundMethod{n, n, func(a []any) (any, error) { return f(a), nil }}
}

// getterField turns getAge or isAdult into age or adult.
func getterField(name string) (field string, ok bool) {
	for _, prefix := range []string{"get", "is"} {
		rest, found := strings.CutPrefix(name, prefix)
		if found && rest != "" && rest[0] >= 'A' && rest[0] <= 'Z' {
			return strings.ToLower(rest[:1]) + rest[1:], true
		}
	}
	return "", false
}

// commonMethods returns the methods that values of every type have.
func commonMethods(v any) map[string]boundMethod {
	return map[string]boundMethod{
		"equals":       fixedArity(1, func(a []any) any { return equal(v, a[0]) }),
		"toString":     fixedArity(0, func([]any) any { return Text(v) }),
		"booleanValue": fixedArity(0, func([]any) any { return v == true }),
		"name":         fixedArity(0, func([]any) any { return Text(v) }),
	}
}

func listMethods(items []any) map[string]boundMethod {
	position := func(v any) int { return slices.IndexFunc(items, func(x any) bool { return equal(x, v) }) }
	return map[string]boundMethod{
		"size":     fixedArity(0, func([]any) any { return int64(len(items)) }),
		"length":   fixedArity(0, func([]any) any { return int64(len(items)) }),
		"isEmpty":  fixedArity(0, func([]any) any { return len(items) == 0 }),
		"contains": fixedArity(1, func(a []any) any { return position(a[0]) >= 0 }),
		"indexOf":  fixedArity(1, func(a []any) any { return int64(position(a[0])) }),
		"get":      {1, 1, func(a []any) (any, error) { return index(items, a[0]) }},
	}
}

func mapMethods(m map[string]any) map[string]boundMethod {
	return map[string]boundMethod{
		"size":        fixedArity(0, func([]any) any { return int64(len(m)) }),
		"isEmpty":     fixedArity(0, func([]any) any { return len(m) == 0 }),
		"get":         fixedArity(1, func(a []any) any { return m[Text(a[0])] }),
		"containsKey": fixedArity(1, func(a []any) any { _, ok := m[Text(a[0])]; return ok }),
		"getOrDefault": fixedArity(2, func(a []any) any {
			if v, ok := m[Text(a[0])]; ok {
				return v
			}
			return a[1]
		}),
		"containsValue": fixedArity(1, func(a []any) any {
			for _, v := range m {
				if equal(v, a[0]) {
					return true
				}
			}
			return false
		}),
		"keySet": fixedArity(0, func([]any) any {
			all := make([]any, 0, len(m))
			for _, key := range sortedKeys(m) {
				all = append(all, key)
			}
			return all
		}),
		"values": fixedArity(0, func([]any) any {
			all := make([]any, 0, len(m))
			for _, key := range sortedKeys(m) {
				all = append(all, m[key])
			}
			return all
		}),
	}
}

func numberMethods(v any) map[string]boundMethod {
	intValue := boundMethod{0, 0, func([]any) (any, error) { return toInteger(v) }}
	floatValue := boundMethod{0, 0, func([]any) (any, error) { return toFloat(v) }}
	// withOperator adapts an operator to a method of java.math.BigDecimal.
	withOperator := func(operator func(a []any) (any, error)) boundMethod {
		return boundMethod{1, 1, func(a []any) (any, error) { return operator([]any{v, a[0]}) }}
	}
	return map[string]boundMethod{
		"add": withOperator(sum), "subtract": withOperator(subtract), "multiply": withOperator(multiply),
		"abs":      {0, 0, func([]any) (any, error) { return absolute([]any{v}) }},
		"negate":   {0, 0, func([]any) (any, error) { return subtract([]any{int64(0), v}) }},
		"signum":   fixedArity(0, func([]any) any { return int64(compareNumbers(v, int64(0))) }),
		"intValue": intValue, "longValue": intValue,
		"doubleValue": floatValue, "floatValue": floatValue,
		"compareTo": {1, 1, func(a []any) (any, error) {
			order, err := compare(v, a[0])
			return int64(order), err
		}},
	}
}

// staticMethods holds the supported static methods of java.lang, as in T(Math).max(a, b).
var staticMethods = map[string]func(a []any) (any, error){
	"Math.max":             maxOrMin(1),
	"Math.min":             maxOrMin(-1),
	"Math.abs":             absolute,
	"Math.floor":           ceilOrFloor(false /* up */),
	"Math.ceil":            ceilOrFloor(true /* up */),
	"Integer.parseInt":     parseInteger,
	"Integer.valueOf":      parseInteger,
	"Long.parseLong":       parseInteger,
	"Long.valueOf":         parseInteger,
	"Double.parseDouble":   parseFloat,
	"Double.valueOf":       parseFloat,
	"Boolean.parseBoolean": func(a []any) (any, error) { return len(a) == 1 && strings.EqualFold(Text(a[0]), "true"), nil },
	"String.valueOf":       withOneArgument(func(v any) (any, error) { return Text(v), nil }),
}

// withOneArgument adapts f to an argument list, which must have exactly one element.
func withOneArgument(f func(v any) (any, error)) func(a []any) (any, error) {
	return func(a []any) (any, error) {
		if len(a) != 1 {
			return nil, fmt.Errorf("want one argument, found %d", len(a))
		}
		return f(a[0])
	}
}

// maxOrMin returns Math.max if wanted is 1, and Math.min if it is -1.
func maxOrMin(wanted int) func(a []any) (any, error) {
	return func(a []any) (any, error) {
		if len(a) != 2 {
			return nil, fmt.Errorf("want two arguments, found %d", len(a))
		}
		order, err := compare(a[0], a[1])
		if order == -wanted {
			return a[1], err
		}
		return a[0], err
	}
}

func absolute(a []any) (any, error) {
	return withOneArgument(func(v any) (any, error) {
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
	return withOneArgument(func(v any) (any, error) {
		n, err := strconv.ParseInt(Text(v), 10, 64)
		if err != nil {
			return nil, fmt.Errorf("%s is no whole number", Describe(v))
		}
		return n, nil
	})(a)
}

func parseFloat(a []any) (any, error) {
	return withOneArgument(func(v any) (any, error) {
		n, err := strconv.ParseFloat(Text(v), 64)
		if err != nil {
			return nil, fmt.Errorf("%s is no number", Describe(v))
		}
		return n, nil
	})(a)
}
