package testenv

import "strings"

// WithParameters adds parameters such as "a=1&b=2" to a DSN. The DSN of a contributor's server may have some already.
func WithParameters(dsn, parameters string) string {
	switch {
	case parameters == "":
		return dsn
	case strings.Contains(dsn, "?"):
		return dsn + "&" + parameters
	}
	return dsn + "?" + parameters
}
