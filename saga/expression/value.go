package expression

import (
	"encoding/json"
	"fmt"
	"math"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"unicode/utf16"

	"github.com/qiao-tx/qiao/internal/clip"
	"github.com/qiao-tx/qiao/internal/exactjson"
	"github.com/qiao-tx/qiao/saga/internal/fromtext"
)

// Plain converts v to one of the types that the log can store: nil, bool, int64, float64, string, []any,
// map[string]any, or json.Number for a number that does not fit into 64 bits. It does not convert the elements of lists
// and maps. A value that cannot be converted, such as a struct, is returned unchanged.
func Plain(v any) any {
	switch x := v.(type) {
	case nil, bool, int64, float64, string, map[string]any:
		return v
	case []any:
		return v
	case fromtext.Scalar: // a value that a service has sent as text
		return x.Value
	case int:
		return int64(x)
	case json.Number:
		return exactjson.Number(x)
	}
	r := reflect.ValueOf(v)
	switch {
	case r.CanInt():
		return r.Int()
	case r.CanUint():
		if r.Uint() <= math.MaxInt64 {
			return int64(r.Uint())
		}
		return json.Number(strconv.FormatUint(r.Uint(), 10))
	case r.CanFloat():
		return r.Float()
	}
	switch r.Kind() {
	case reflect.String:
		return r.String()
	case reflect.Bool:
		return r.Bool()
	case reflect.Slice, reflect.Array:
		items := make([]any, r.Len())
		for i := range items {
			items[i] = r.Index(i).Interface()
		}
		return items
	case reflect.Map:
		if r.Type().Key().Kind() != reflect.String {
			return v
		}
		m := make(map[string]any, r.Len())
		for _, key := range r.MapKeys() {
			m[key.String()] = r.MapIndex(key).Interface()
		}
		return m
	}
	return v
}

// Text formats a value as Java's string concatenation does.
func Text(v any) string {
	switch v := Plain(v).(type) {
	case nil:
		return "null"
	case string:
		return v
	case int64, json.Number:
		return numberText(v)
	case float64:
		s := strconv.FormatFloat(v, 'f', -1, 64)
		if !strings.Contains(s, ".") {
			s += ".0"
		}
		return s
	case bool:
		return strconv.FormatBool(v)
	case []any:
		parts := make([]string, len(v))
		for i := range v {
			parts[i] = Text(v[i])
		}
		return "[" + strings.Join(parts, ", ") + "]"
	case map[string]any:
		parts := make([]string, 0, len(v))
		for _, key := range sortedKeys(v) {
			parts = append(parts, key+"="+Text(v[key]))
		}
		return "{" + strings.Join(parts, ", ") + "}"
	}
	return fmt.Sprint(v)
}

// Describe returns a short description of a value for an error message, such as "a list of 3".
func Describe(v any) string {
	const maxBytes = 40
	switch v := Plain(v).(type) {
	case nil:
		return "null"
	case string:
		if len(v) > maxBytes {
			return strconv.Quote(clip.Bytes(v, maxBytes)) + "…"
		}
		return strconv.Quote(v)
	case []any:
		return fmt.Sprintf("a list of %d", len(v))
	case map[string]any:
		return fmt.Sprintf("an object of %d", len(v))
	case json.Number:
		if len(v) > maxBytes {
			return string(v[:maxBytes]) + "…"
		}
		return v.String()
	case int64, float64, bool:
		return Text(v)
	}
	return fmt.Sprintf("a %T", v)
}

func sortedKeys(m map[string]any) []string {
	all := make([]string, 0, len(m))
	for key := range m {
		all = append(all, key)
	}
	slices.Sort(all)
	return all
}

// property evaluates v.name.
func property(v any, name string) (any, error) {
	switch v := Plain(v).(type) {
	case nil:
		return nil, fmt.Errorf("%q of null; write ?.%s if it may be missing", name, name)
	case map[string]any:
		return v[name], nil
	case []any, string:
		if name == "size" || name == "length" {
			return callMethod(v, name, nil)
		}
	}
	return nil, fmt.Errorf("%s has no %q", Describe(v), name)
}

// index evaluates v[key].
func index(v, key any) (any, error) {
	switch v := Plain(v).(type) {
	case nil:
		return nil, fmt.Errorf("[%s] of null", Text(key))
	case map[string]any:
		return v[Text(key)], nil
	case []any:
		i, ok := Plain(key).(int64)
		if !ok {
			return nil, fmt.Errorf("[%s] of a list: want a number", Text(key))
		}
		if i < 0 || i >= int64(len(v)) {
			return nil, fmt.Errorf("[%d] of a list of %d", i, len(v))
		}
		return v[i], nil
	case string:
		i, ok := Plain(key).(int64)
		codeUnits := toUTF16(v)
		if ok && i >= 0 && i < int64(len(codeUnits)) {
			return string(utf16.Decode(codeUnits[i : i+1])), nil
		}
	}
	return nil, fmt.Errorf("[%s] of %s", Text(key), Describe(v))
}

// asList returns the elements of v for a selection or projection. It fails if v is not a list.
func asList(v any) ([]any, error) {
	switch v := Plain(v).(type) {
	case nil:
		return nil, fmt.Errorf("a selection from null")
	case []any:
		return v, nil
	}
	return nil, fmt.Errorf("%s is no list", Describe(v))
}
