package meta

import (
	"strings"
	"unicode"

	"github.com/qiao-tx/qiao/datasource/schema"
)

// mysqlDefault returns a column's default value if it is a constant, and nil
// otherwise. raw is column_default from information_schema.columns, and text is the
// same value as a string. extra is the column's EXTRA attribute in lower case. On
// OceanBase, the caller adds the marker oceanBaseExpression to extra if the default
// is an expression.
//
// mysqlDefault cannot simply call parseConstantDefault, because MySQL, unlike
// MariaDB, shows a string default without quotes.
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

// mysqlDefaultSQL returns a column's entry for Table.Defaults, which holds the SQL
// of the defaults that Column.Default cannot represent. AT uses it to find a row
// whose INSERT has omitted the column. shown is the default as the catalogue shows
// it. There are three outcomes:
//   - needed is false: Column.Default is exact, or the default is NULL.
//   - needed is true and sql is not empty: sql is an expression for the default.
//   - needed is true and sql is empty: the catalogue does not show the default exactly.
//
// The catalogue shows only six digits of a FLOAT, "?" for characters outside of
// utf8mb3, and only a part of most binary values.
func mysqlDefaultSQL(c schema.Column, shown, extra string, mariaDB bool) (sql string, needed bool) {
	switch {
	case c.Default != nil: // a constant, which needs an entry only if it may be inexact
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
	case strings.Contains(extra, "default_generated"): // an expression, whose quotes MySQL shows escaped
		shown = strings.ReplaceAll(shown, `\'`, "'")
	case c.JDBCType != schema.JDBCTimestamp: // Of the remaining defaults, only CURRENT_TIMESTAMP and its variants are shown as SQL.
		return "", true
	}
	// The meaning of a backslash depends on the session, and MySQL double-encodes non-ASCII characters.
	if strings.ContainsFunc(shown, func(r rune) bool { return r == '\\' || r == '?' || r > unicode.MaxASCII }) {
		return "", true
	}
	return shown, true
}
