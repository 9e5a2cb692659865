package meta

import (
	"regexp"
	"strconv"
	"strings"
)

// constantDefault matches a default value that is a number, a string or a boolean. PostgreSQL appends a type cast, as
// in 'a'::text.
var constantDefault = regexp.MustCompile(`(?i)^\(*(?:(-?\d+(?:\.\d+)?)|'((?:[^'\\]|'')*)'|(true|false))\)*(?:::[\w ."(),]+)?$`)

// parseConstantDefault parses the expression of a column's default, as the catalogue shows it. It returns the value, or nil if the
// expression is not a constant.
func parseConstantDefault(expression string) any {
	match := constantDefault.FindStringSubmatch(expression)
	if match == nil {
		return nil
	}
	number, text, boolean := match[1], match[2], match[3]
	if boolean != "" {
		return strings.EqualFold(boolean, "true")
	}
	if number == "" {
		return strings.ReplaceAll(text, "''", "'")
	}
	if n, err := strconv.ParseInt(number, 10, 64); err == nil {
		return n
	}
	return number // a fraction or a very large integer stays text
}
