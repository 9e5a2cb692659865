package meta

import (
	"strings"
	"unicode"

	"github.com/qiao-tx/qiao/datasource/schema"
)

// mysqlDefault returns a column's default value if it is a constant, and nil otherwise. raw is the catalogue's
// column_default, and text is the same value as a string. mysqlDefault cannot simply call parseConstantDefault, because
// MySQL, unlike MariaDB, shows a string default without quotes.
func mysqlDefault(raw any, text, dataType, extra string, mariaDB bool) any {
	switch {
	case text == "b'0'", text == "b'1'": // programs often use a bit as a soft-delete flag
		return int64(text[2] - '0')
	case mariaDB:
		return parseConstantDefault(text)
	case strings.Contains(extra, oceanBaseExpression):
		return nil
	case raw == nil, dataType == "bit", strings.HasSuffix(dataType, "binary"):
		return nil // there is no default, or its text is not the value
	case strings.Contains(extra, "default_generated"), strings.HasPrefix(strings.ToUpper(text), "CURRENT_TIMESTAMP"):
		return nil // the default is an expression
	}
	return text
}

// mysqlDefaultSQL returns a column's entry for Table.Defaults, and reports whether the column needs an entry. sql is ""
// if the catalogue does not show the default exactly. The catalogue shows only six digits of a FLOAT, "?" for
// characters outside of utf8mb3, and only a part of most binary values.
func mysqlDefaultSQL(c schema.Column, shown, extra string, mariaDB bool) (sql string, needed bool) {
	switch {
	case c.Default != nil:
		const shownFloatDigits = 6
		plainFloat := c.JDBCType == schema.JDBCReal && !strings.Contains(c.DatabaseType, "(")
		rounded := plainFloat && len(strings.TrimLeft(shown, "-0.")) >= shownFloatDigits
		return "", rounded || strings.Contains(shown, "?")
	case mariaDB && shown == "NULL":
		return "", false
	case shown == "":
		return "''", true
	case mariaDB, c.JDBCType == schema.JDBCBit, strings.Contains(extra, oceanBaseExpression):
		// The catalogue shows these defaults as SQL that needs no unescaping.
	case strings.Contains(extra, "default_generated"):
		shown = strings.ReplaceAll(shown, `\'`, "'")
	case c.JDBCType != schema.JDBCTimestamp:
		return "", true
	}
	// The meaning of a backslash depends on the session, and MySQL double-encodes non-ASCII characters.
	if strings.ContainsFunc(shown, func(r rune) bool { return r == '\\' || r == '?' || r > unicode.MaxASCII }) {
		return "", true
	}
	return shown, true
}
