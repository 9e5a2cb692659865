package expression

import (
	"fmt"
	"regexp"
	"strings"
	"unicode/utf16"
)

// stringMethods returns the methods of Java's String, bound to s. As in Java, positions and lengths count UTF-16 code units,
// so an emoji has length 2.
func stringMethods(s string) map[string]boundMethod {
	withStringArgument := func(f func(s, other string) any) boundMethod {
		return fixedArity(1, func(a []any) any { return f(s, Text(a[0])) })
	}
	return map[string]boundMethod{
		"length":           fixedArity(0, func([]any) any { return int64(len(toUTF16(s))) }),
		"isEmpty":          fixedArity(0, func([]any) any { return s == "" }),
		"isBlank":          fixedArity(0, func([]any) any { return strings.TrimSpace(s) == "" }),
		"trim":             fixedArity(0, func([]any) any { return strings.TrimFunc(s, func(r rune) bool { return r <= ' ' }) }),
		"toUpperCase":      fixedArity(0, func([]any) any { return strings.ToUpper(s) }),
		"toLowerCase":      fixedArity(0, func([]any) any { return strings.ToLower(s) }),
		"contains":         withStringArgument(func(s, other string) any { return strings.Contains(s, other) }),
		"startsWith":       withStringArgument(func(s, other string) any { return strings.HasPrefix(s, other) }),
		"endsWith":         withStringArgument(func(s, other string) any { return strings.HasSuffix(s, other) }),
		"indexOf":          withStringArgument(func(s, other string) any { return utf16Offset(s, strings.Index(s, other)) }),
		"lastIndexOf":      withStringArgument(func(s, other string) any { return utf16Offset(s, strings.LastIndex(s, other)) }),
		"concat":           withStringArgument(func(s, other string) any { return s + other }),
		"equalsIgnoreCase": withStringArgument(func(s, other string) any { return strings.EqualFold(s, other) }),
		"compareTo":        withStringArgument(func(s, other string) any { return int64(strings.Compare(s, other)) }),
		"matches":          {1, 1, func(a []any) (any, error) { return matches([]any{s, a[0]}) }},
		"split":            {1, 1, func(a []any) (any, error) { return splitText(s, Text(a[0])) }},
		"replace":          fixedArity(2, func(a []any) any { return strings.ReplaceAll(s, Text(a[0]), Text(a[1])) }),
		"charAt":           {1, 1, func(a []any) (any, error) { return index(s, a[0]) }},
		"substring":        {1, 2, func(a []any) (any, error) { return substring(toUTF16(s), a) }},
	}
}

func toUTF16(s string) []uint16 { return utf16.Encode([]rune(s)) }

// utf16Offset converts a byte offset in s to an offset in UTF-16 code units. The offset -1, which means "not found", is
// returned unchanged.
func utf16Offset(s string, byteOffset int) any {
	if byteOffset < 0 {
		return int64(byteOffset)
	}
	return int64(len(toUTF16(s[:byteOffset])))
}

// splitText splits s around the matches of a regular expression. Like Java's String.split, it drops empty strings at
// the end.
func splitText(s, separator string) (any, error) {
	re, err := regexp.Compile(separator)
	if err != nil {
		return nil, fmt.Errorf("split: %w", err)
	}
	parts := re.Split(s, -1)
	for s != "" && len(parts) > 0 && parts[len(parts)-1] == "" {
		parts = parts[:len(parts)-1]
	}
	items := make([]any, len(parts))
	for i, p := range parts {
		items[i] = p
	}
	return items, nil
}

// substring implements substring(from) and substring(from, to) on the UTF-16 code units of a string.
func substring(s []uint16, a []any) (any, error) {
	from, ok := a[0].(int64)
	to := int64(len(s))
	if len(a) == 2 {
		var toIsInteger bool
		to, toIsInteger = a[1].(int64)
		ok = ok && toIsInteger
	}
	if !ok || from < 0 || to > int64(len(s)) || from > to {
		return nil, fmt.Errorf("substring: bounds outside of a string of %d", len(s))
	}
	return string(utf16.Decode(s[from:to])), nil
}
