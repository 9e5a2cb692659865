package meta

import (
	"regexp"
	"strconv"
	"strings"
)

// constantDefault matches a default value that is a number, a string or a boolean. PostgreSQL appends a type cast, as
// in 'a'::text.
var constantDefault = regexp.MustCompile(`(?i)^\(*(?:(-?\d+(?:\.\d+)?)|'((?:[^'\\]|'')*)'|(true|false))\)*(?:::[\w ."(),]+)?$`)

// constant parses the expression of a column's default, as the catalogue shows it. It returns the value, or nil if the
// expression is not a constant.
func constant(expression string) any {
	found := constantDefault.FindStringSubmatch(expression)
	switch {
	case found == nil:
		return nil
	case found[3] != "":
		return strings.EqualFold(found[3], "true")
	case found[1] == "":
		return strings.ReplaceAll(found[2], "''", "'")
	}
	if n, err := strconv.ParseInt(found[1], 10, 64); err == nil {
		return n
	}
	return found[1]
}
