package image

import (
	"encoding/hex"
	"fmt"

	"github.com/jackc/pgx/v5/pgtype"

	"github.com/qiao-tx/qiao/datasource/schema"
)

// binaryType describes how to read a PostgreSQL type whose text form depends on session settings, such as DateStyle or
// extra_float_digits. The server sends the value in binary format instead, and rewrite turns that into a text that
// every session parses the same way.
type binaryType struct {
	// sendFunc is the name of the server function that returns the binary format.
	sendFunc string
	rewrite  rewriter
}

// rewriter converts a value in pgtype's binary or text format to a text that does not depend on session settings.
type rewriter func(format int16, value []byte) (string, error)

// postgresBinaryTypes maps type names to their binaryType. A leading underscore marks an array type.
var postgresBinaryTypes = map[string]binaryType{
	"_float4":      {"array_send", newRewriter[pgtype.Array[pgtype.Float4]](pgtype.Float4ArrayOID)},
	"_float8":      {"array_send", newRewriter[pgtype.Array[pgtype.Float8]](pgtype.Float8ArrayOID)},
	"_date":        {"array_send", newRewriter[pgtype.Array[pgtype.Date]](pgtype.DateArrayOID)},
	"_timestamp":   {"array_send", newRewriter[pgtype.Array[pgtype.Timestamp]](pgtype.TimestampArrayOID)},
	"_timestamptz": {"array_send", newRewriter[pgtype.Array[pgtype.Timestamptz]](pgtype.TimestamptzArrayOID)},
	"_interval":    {"array_send", newRewriter[pgtype.Array[pgtype.Interval]](pgtype.IntervalArrayOID)},
	"_bytea":       {"array_send", newRewriter[pgtype.Array[[]byte]](pgtype.ByteaArrayOID)},
	"daterange":    {"range_send", newRewriter[pgtype.Range[pgtype.Date]](pgtype.DaterangeOID)},
	"tsrange":      {"range_send", newRewriter[pgtype.Range[pgtype.Timestamp]](pgtype.TsrangeOID)},
	"tstzrange":    {"range_send", newRewriter[pgtype.Range[pgtype.Timestamptz]](pgtype.TstzrangeOID)},
	"point":        {"point_send", newRewriter[pgtype.Point](pgtype.PointOID)},
	"line":         {"line_send", newRewriter[pgtype.Line](pgtype.LineOID)},
	"lseg":         {"lseg_send", newRewriter[pgtype.Lseg](pgtype.LsegOID)},
	"box":          {"box_send", newRewriter[pgtype.Box](pgtype.BoxOID)},
	"path":         {"path_send", newRewriter[pgtype.Path](pgtype.PathOID)},
	"polygon":      {"poly_send", newRewriter[pgtype.Polygon](pgtype.PolygonOID)},
	"circle":       {"circle_send", newRewriter[pgtype.Circle](pgtype.CircleOID)},
}

// newRewriter returns a rewriter that decodes a value of the type oid into a T, and encodes the T as text.
func newRewriter[T any](oid uint32) rewriter {
	return func(format int16, value []byte) (string, error) {
		m := pgtype.NewMap() // a new Map for each call, because it is not safe for concurrent use
		var v T
		if err := m.Scan(oid, format, value, &v); err != nil {
			return "", err
		}
		text, err := m.Encode(oid, pgtype.TextFormatCode, v, nil)
		return string(text), err
	}
}

// fromHex converts a value from its binary format, encoded as hexadecimal, to the normalized text.
func (s binaryType) fromHex(encoded string) (string, error) {
	b, err := hex.DecodeString(encoded)
	if err != nil {
		return "", fmt.Errorf("the binary form of the value: %w", err)
	}
	return s.rewrite(pgtype.BinaryFormatCode, b)
}

// fromText normalizes a text that another session, or Java's driver, has produced.
func (s binaryType) fromText(text string) (string, error) {
	return s.rewrite(pgtype.TextFormatCode, []byte(text))
}

// value wraps the normalized text as an image value: an Array if Java has a class for its elements, and otherwise an
// Object.
func (s binaryType) value(c schema.Column, text string) any {
	if c.JDBCType == schema.JDBCArray {
		return Array{c.DatabaseType[1:], text}
	}
	return Object{c.Cast, text}
}

// retyped implements Retyped for this type.
func (s binaryType) retyped(c schema.Column, v any) (any, error) {
	text := ""
	switch v := v.(type) {
	case string:
		text = v
	case Array:
		text = v.Text
	case Object:
		text = v.Text
	default:
		return nil, fmt.Errorf("column %s (%s): a %T does not represent its value exactly", c.Name, c.Cast, v)
	}
	text, err := s.fromText(text)
	return s.value(c, text), err
}
