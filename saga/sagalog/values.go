package sagalog

import (
	"bytes"
	"encoding/json"
	"fmt"
	"math"
	"regexp"
	"strings"

	"github.com/qiao-tx/qiao/internal/exactjson"
	"github.com/qiao-tx/qiao/saga/expression"
	"github.com/qiao-tx/qiao/saga/internal/fromtext"
)

// encode returns v as JSON text that the tables can store, or "" if v is nil. Its error wraps ErrValue.
func (s *SQL) encode(v any) (string, error) {
	text, err := encodeValue(v, s.cfg.Jackson)
	if err != nil {
		return "", fmt.Errorf("%w: %w", ErrValue, err)
	}
	written, _ := text.(string)
	return s.limits.escaped(written), nil
}

// encodeValue returns v as a JSON string, or nil if v is nil. Seata's default parser, fastjson, reads plain JSON. If
// jackson is true, the Java class names that Jackson requires are added to objects, lists and 64-bit integers.
func encodeValue(v any, jackson bool) (any, error) {
	if v == nil {
		return nil, nil
	}
	var b bytes.Buffer
	e := json.NewEncoder(&b)
	e.SetEscapeHTML(false)
	v = exactjson.WithFractions(v)
	if jackson {
		v = withClasses(v)
	}
	if err := e.Encode(v); err != nil {
		return nil, err
	}
	return string(bytes.TrimSuffix(b.Bytes(), []byte{'\n'})), nil
}

// withClasses returns a copy of v with Java class names, in the format of Jackson's default typing, which Seata's
// JacksonJsonParser uses. For example, [1] becomes ["java.util.ArrayList", [1]].
func withClasses(v any) any {
	switch v := v.(type) {
	case map[string]any:
		m := make(map[string]any, len(v)+1)
		for key, item := range v {
			m[key] = withClasses(item)
		}
		m["@type"] = "java.util.LinkedHashMap"
		return m
	case []any:
		list := make([]any, len(v))
		for i, item := range v {
			list[i] = withClasses(item)
		}
		return []any{"java.util.ArrayList", list}
	case int64, fromtext.Scalar:
		n, _ := fromtext.Plain(v).(int64)
		if n < math.MinInt32 || n > math.MaxInt32 {
			return []any{"java.lang.Long", v}
		}
	}
	return v
}

// decodeValue parses stored parameters, and removes the type information that Java adds. Java writes a value's class in
// three ways: as a key "@type", as a two-element list of class name and value, or as a letter after a number, as in 5L.
func decodeValue(text string) (any, error) {
	if text == "" {
		return nil, nil
	}
	d := json.NewDecoder(bytes.NewReader(withoutNumberSuffixes([]byte(text))))
	d.UseNumber()
	var v any
	if err := d.Decode(&v); err != nil {
		return nil, fmt.Errorf("parameters that are no JSON: %w", err)
	}
	return Untyped(v), nil
}

// javaClass matches a Java class name, such as the first element of the two-element lists that Jackson writes.
var javaClass = regexp.MustCompile(`^(\[+[A-Z]|([a-z_]\w*\.)+)?[\w$.;]*$`)

// Untyped returns a copy of a decoded JSON value without Java's class names, and with numbers converted to int64 or
// float64.
func Untyped(v any) any {
	switch v := v.(type) {
	case map[string]any:
		m := make(map[string]any, len(v))
		for key, item := range v {
			isClassKey := (key == "@type" || key == "@class") && namesClass(item)
			if !isClassKey {
				m[key] = Untyped(item)
			}
		}
		return m
	case []any:
		if len(v) == 2 {
			if class, ok := v[0].(string); ok && isClass(class) {
				return Untyped(v[1])
			}
		}
		list := make([]any, len(v))
		for i, item := range v {
			list[i] = Untyped(item)
		}
		return list
	}
	return expression.Plain(v)
}

// namesClass reports whether the value of a key "@type" or "@class" is a Java class name. A class name includes a
// package, which distinguishes it from an application's own type names.
func namesClass(v any) bool {
	s, _ := v.(string)
	return strings.Contains(s, ".") && javaClass.MatchString(s)
}

// isClass reports whether the first element of a two-element list is a Java class name. An application's strings may
// look like package names, so it requires both a common package prefix and a capital letter after the last dot.
func isClass(s string) bool {
	name := s[strings.LastIndexByte(s, '.')+1:]
	startsWithCapital := name != "" && 'A' <= name[0] && name[0] <= 'Z'
	if !startsWithCapital {
		return false
	}
	for _, prefix := range []string{"java.", "[L", "org.", "com.", "io."} {
		if len(s) > len(prefix) && strings.HasPrefix(s, prefix) {
			return javaClass.MatchString(s)
		}
	}
	return false
}

// withoutNumberSuffixes removes the type suffixes L, D, F, S and B that fastjson writes after numbers.
func withoutNumberSuffixes(b []byte) []byte {
	out := make([]byte, 0, len(b))
	inString := false
	inNumber := false
	for i := 0; i < len(b); i++ {
		c := b[i]
		switch {
		case inString && c == '\\' && i+1 < len(b): // Copy the escaped character too, so that \" does not end the string.
			out = append(out, c)
			i++
			c = b[i]
		case c == '"':
			inString = !inString
		}
		if !inString && inNumber && strings.IndexByte("LDFSB", c) >= 0 {
			inNumber = false
			continue
		}
		digit := c >= '0' && c <= '9'
		continuesNumber := inNumber && strings.IndexByte(".Ee-+", c) >= 0
		inNumber = !inString && (digit || continuesNumber)
		out = append(out, c)
	}
	return out
}
