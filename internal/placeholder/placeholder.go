// Package placeholder adapts Qiao's own SQL statements to PostgreSQL.
package placeholder

import (
	"strconv"
	"strings"
)

// Number replaces the question marks in statement with $1, $2 and so on. It does not parse the SQL and would also
// replace question marks in string literals, so it must not be used for users' statements.
func Number(statement string) string {
	parts := strings.Split(statement, "?")
	for i := 1; i < len(parts); i++ {
		parts[i] = strconv.Itoa(i) + parts[i]
	}
	return strings.Join(parts, "$")
}
