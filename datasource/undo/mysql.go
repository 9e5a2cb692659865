package undo

import (
	"encoding/json"
	"math"
	"strings"
	"time"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/schema"
)

// Java compares an after image with the rows as its driver reads them, and
// writes a before image back as the types beside its values say. Its own
// records lose values on both ways; ours need not.

// mysqlAfter writes a value as Java's driver reads it, and beside it, where
// that is another, the value itself.
func (c Codec) mysqlAfter(f image.Field, w wireField) (_ wireField, err error) {
	read := image.AsJavaReads(f.Type, f.Value)
	if w.Value, err = c.appendValue(w.Value, f.Type, read); err != nil || image.Equal(read, f.Value) {
		return w, err
	}
	if t, ok := f.Value.(image.Time); ok {
		w.Value = c.withMillis(string(t), w.Value)
	}
	w.Exact, err = c.appendValue(nil, f.Type, f.Value)
	return w, err
}

// withMillis is a TIME as the moment that Java's driver reads, to the
// millisecond, and compares; whole is returned for one that is not of one day.
// java.sql.Time itself has no fraction in JSON, but equals its parent class.
func (c Codec) withMillis(clock string, whole json.RawMessage) json.RawMessage {
	t, err := time.ParseInLocation(dateTimeLayout, "1970-01-01 "+clock, c.zone())
	if err != nil {
		return whole
	}
	return appendTypedInt(nil, classDate, t.UnixMilli())
}

// mysqlBefore writes a value from which Java's driver makes exactly that value
// again. A key stays as it is: Java finds the row by it.
func (c Codec) mysqlBefore(f image.Field, w wireField) (_ wireField, err error) {
	value := f.Value
	if !f.Key {
		w.Type, value = c.restorable(f.Type, f.Value)
	}
	w.Value, err = c.appendValue(w.Value, w.Type, value)
	return w, err
}

// restorable replaces what Java's driver, given the column's type, would write
// back changed or not at all.
//
// A type other than the column's also keeps Java from taking values for equal
// that it reads alike, such as 1 and 5 of a TINYINT(1): it would take the
// statement for one without effect, and leave the row as it is.
func (c Codec) restorable(jdbcType int, v any) (int, any) {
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
	case int64: // of an INT UNSIGNED, too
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
		if _, ok := c.date(string(v)); !ok {
			return schema.JDBCVarChar, string(v)
		}
	case image.Time:
		if !isTimeOfDay(string(v)) {
			return schema.JDBCVarChar, string(v)
		}
	case image.DateTime:
		if !c.wholeSecond(string(v)) {
			return schema.JDBCVarChar, string(v)
		}
	case image.Timestamp:
		if !c.wholeSecond(string(v)) {
			return schema.JDBCVarChar, string(v)
		}
	}
	return jdbcType, v
}

// wholeSecond reports whether s is a moment of Java's calendar without a fraction of a
// second; such a fraction Java's driver does not send to MariaDB.
func (c Codec) wholeSecond(s string) bool {
	_, ok := c.moment(s)
	return ok && !strings.Contains(s, ".")
}

var mysqlValues = valueSyntax{assigned: mysqlAssigned, operand: mysqlOperand, computed: mysqlComputed}

// mysqlJSON is MySQL's type for documents. MariaDB's is a text.
const mysqlJSON = "json"

func mysqlAssigned(c schema.Column, v any) string {
	if text, ok := v.(string); ok && c.DatabaseType == mysqlJSON {
		return documentMark(text)
	}
	return "?"
}

// mysqlOperand gives a value its type, which MySQL does not take from the column within an expression.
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
		return "(? + 0e0)"
	case []byte:
		return "CAST(? AS BINARY)"
	case string:
		return "CONVERT(? USING utf8mb4)"
	}
	return "?"
}

func mysqlComputed(c schema.Column, expression string) string {
	if c.DatabaseType == mysqlJSON {
		return "JSON_EXTRACT(" + expression + ", '$')" // MySQL would store the text of a CASE, parsed again
	}
	return expression
}
