package undo

import (
	"encoding/json"
	"math"
	"strings"
	"time"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/schema"
)

// This file encodes MySQL's values so that a Java service can roll them back without loss.
//
// Java compares the after image with the current rows as its driver reads them. It writes the before image back using
// the JDBC type that is stored with each value. Java's own records lose information in both steps. Qiao avoids that by
// choosing the values and types that it stores.

// mysqlAfter encodes a field of an after image. It stores the value as Java's driver would read it, so that Java's
// comparison succeeds. If the true value is different, it stores that in w.Exact.
func (c Codec) mysqlAfter(f image.Field, w wireField) (_ wireField, err error) {
	asJavaReads := image.AsJavaReads(f.Type, f.Value)
	w.Value, err = c.appendValue(w.Value, f.Type, asJavaReads)
	if err != nil {
		return w, err
	}
	if image.Equal(asJavaReads, f.Value) {
		return w, nil
	}
	if t, ok := f.Value.(image.Time); ok {
		w.Value = c.withMillis(string(t), w.Value)
	}
	w.Exact, err = c.appendValue(nil, f.Type, f.Value)
	return w, err
}

// withMillis encodes a TIME as the instant that Java's driver reads and compares, with millisecond precision. If clock
// is not a time of day, such as 25:00:00, it returns fallback instead.
//
// It uses the class java.util.Date, because java.sql.Time has no fraction in JSON. A java.sql.Time compares equal to
// its parent class java.util.Date.
func (c Codec) withMillis(clock string, fallback json.RawMessage) json.RawMessage {
	t, err := time.ParseInLocation(dateTimeLayout, "1970-01-01 "+clock, c.zone())
	if err != nil {
		return fallback
	}
	return appendTypedInt(nil, classDate, t.UnixMilli())
}

// mysqlBefore encodes a field of a before image, in a form that Java's driver writes back exactly. A key column is left
// unchanged, because Java finds the row by it.
func (c Codec) mysqlBefore(f image.Field, w wireField) (_ wireField, err error) {
	value := f.Value
	if !f.Key {
		w.Type, value = c.restorableForm(f.Type, f.Value)
	}
	w.Value, err = c.appendValue(w.Value, w.Type, value)
	return w, err
}

// restorableForm returns a JDBC type and a value with which Java's driver restores v exactly. With the column's real type,
// the driver would alter some values or fail to write them.
//
// A different type also keeps Java from treating distinct values as equal, such as 1 and 5 in a TINYINT(1), which it
// reads as booleans. Java would conclude that the statement had no effect, and would not restore the row.
func (c Codec) restorableForm(jdbcType int, v any) (int, any) {
	switch v := v.(type) {
	case bool:
		if v {
			return schema.JDBCTinyInt, int32(1)
		}
		return schema.JDBCTinyInt, int32(0)
	case int32:
		if jdbcType == schema.JDBCBit {
			return schema.JDBCTinyInt, v
		}
	case int64: // also covers INT UNSIGNED
		return schema.JDBCBigInt, v
	case uint64:
		if v > math.MaxInt64 {
			return schema.JDBCDecimal, v
		}
	case float32:
		return schema.JDBCDouble, v
	case image.Year:
		return schema.JDBCSmallInt, int32(v)
	case image.Date:
		if _, ok := c.parseDate(string(v)); !ok {
			return schema.JDBCVarChar, string(v)
		}
	case image.Time:
		if !isTimeOfDay(string(v)) {
			return schema.JDBCVarChar, string(v)
		}
	case image.DateTime:
		if !c.isWholeSecond(string(v)) {
			return schema.JDBCVarChar, string(v)
		}
	case image.Timestamp:
		if !c.isWholeSecond(string(v)) {
			return schema.JDBCVarChar, string(v)
		}
	}
	return jdbcType, v
}

// isWholeSecond reports whether s is a valid time in Java's calendar, and has no fractional seconds. Java's driver does
// not send the fraction to MariaDB.
func (c Codec) isWholeSecond(s string) bool {
	_, ok := c.parseMoment(s)
	return ok && !strings.Contains(s, ".")
}

var mysqlValues = valueSyntax{assigned: mysqlAssigned, operand: mysqlOperand, computed: mysqlComputed}

// mysqlJSON is the name of MySQL's JSON type. MariaDB stores JSON as text, and does not report this type.
const mysqlJSON = "json"

// mysqlAssigned returns the placeholder for a value that is assigned directly to the column c.
func mysqlAssigned(c schema.Column, v any) string {
	if text, ok := v.(string); ok && c.DatabaseType == mysqlJSON {
		return jsonPlaceholder(text)
	}
	return "?"
}

// mysqlOperand returns a placeholder with a cast to the value's type. Inside an expression, MySQL does not infer the
// type from the column.
func mysqlOperand(c schema.Column, v any) string {
	if placeholder := mysqlAssigned(c, v); placeholder != "?" {
		return placeholder
	}
	switch v.(type) {
	case int64:
		return "CAST(? AS SIGNED)"
	case uint64:
		return "CAST(? AS UNSIGNED)"
	case float64:
		return "(? + 0e0)" // Adding a DOUBLE zero makes the value a DOUBLE.
	case []byte:
		return "CAST(? AS BINARY)"
	case string:
		return "CONVERT(? USING utf8mb4)"
	}
	return "?"
}

// mysqlComputed wraps an expression that is assigned to the column c, if the column's type needs that.
func mysqlComputed(c schema.Column, expression string) string {
	if c.DatabaseType == mysqlJSON {
		// MySQL would otherwise convert the result of the CASE to text, and parse it again.
		return "JSON_EXTRACT(" + expression + ", '$')"
	}
	return expression
}
