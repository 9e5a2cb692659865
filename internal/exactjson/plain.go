package exactjson

import (
	"bytes"
	"encoding/json"
	"reflect"
	"regexp"
	"time"
	"unicode/utf8"
)

// ordinaryTag matches a JSON tag that encoding/json follows as it is written, and that has no effect on a value.
var ordinaryTag = regexp.MustCompile(`^\w*(,omitempty)?$`)

// IsPlain reports whether t consists only of booleans, numbers, strings, times, slices, and structs with distinct
// exported fields. Every value of such a type comes back equal if it has JSON at all, and its strings are UTF-8.
func IsPlain(t reflect.Type) bool { return t != nil && isPlain(withoutPointer(t), 8) }

// isPlain implements IsPlain. depth limits the nesting, and so ends the search in a recursive type.
func isPlain(t reflect.Type, depth int) bool {
	switch {
	case t == reflect.TypeFor[time.Time]():
		return true
	case depth == 0 || hasCustomJSON(t) || t == reflect.TypeFor[json.Number]():
		return false
	case t.Kind() == reflect.Slice:
		return isPlain(t.Elem(), depth-1)
	case t.Kind() != reflect.Struct:
		return t.Kind() >= reflect.Bool && t.Kind() <= reflect.Float64 || t.Kind() == reflect.String
	}
	for f := range t.Fields() {
		if f.Anonymous || !ordinaryTag.MatchString(f.Tag.Get("json")) || !isPlain(f.Type, depth-1) {
			return false
		}
	}
	return len(fitter{}.fields(t)) == t.NumField() // It has no unexported field, and no name twice.
}

// EncodePlain is like [EncodeDynamic] for a value whose type is plain. It is faster, because it does not decode the JSON.
func EncodePlain(v any) ([]byte, error) {
	data, err := Marshal(v)
	if err != nil || bytes.Contains(data, []byte(`\ufffd`)) || bytes.ContainsRune(data, utf8.RuneError) { // It replaces invalid UTF-8.
		return EncodeDynamic(v)
	}
	return data, nil
}
