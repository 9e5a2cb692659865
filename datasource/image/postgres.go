package image

import (
	"encoding/binary"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"

	"github.com/qiao-tx/qiao/datasource/schema"
)

// Value types that only PostgreSQL has. A PostgreSQL TIMESTAMP is represented as a Timestamp, because that is the class
// that Java's driver, pgjdbc, gives it.
type (
	// Instant is a TIMESTAMPTZ value, as "YYYY-MM-DD HH:MM:SS[.ffffff]" in UTC.
	Instant string
	// UUID is the text of a UUID, in lower case.
	UUID string
	// Object is a value of a type for which pgjdbc has no class, such as JSON, a network address or a range. Type is
	// PostgreSQL's name for the type.
	Object struct{ Type, Text string }
	// Array holds an array's text, such as {1,NULL,"a,b"}, and the name of its element type.
	Array struct{ Elements, Text string }
	// Interval holds the three fields in which PostgreSQL stores an INTERVAL.
	Interval struct {
		Months, Days int32
		Micros       int64
	}
)

// String formats the interval so that PostgreSQL parses it the same way under every IntervalStyle.
func (i Interval) String() string {
	return fmt.Sprintf("%+d months %+d days %+d microseconds", i.Months, i.Days, i.Micros)
}

// inZone returns the instant as a local time in zone. A nil zone means UTC.
func (i Instant) inZone(zone *time.Location) Timestamp {
	if zone == nil {
		return Timestamp(i)
	}
	t, err := time.Parse(instantLayout, string(i))
	if err != nil {
		return Timestamp(i) // such as "infinity", or a date BC
	}
	return Timestamp(t.In(zone).Format(instantLayout))
}

const instantLayout = "2006-01-02 15:04:05.999999999"

// postgresDatabase implements database for PostgreSQL. It builds the SQL that reads
// columns into images (AT's saved copies of rows) and writes them back, and it
// converts the values without loss.
type postgresDatabase struct{}

func (postgresDatabase) utf8Literal(utf8Text) string { return "" }
func (postgresDatabase) quote() byte                 { return '"' }

// postgresProjections read columns as text that does not depend on session settings such as DateStyle, TimeZone,
// IntervalStyle, bytea_output and extra_float_digits. Each expression is given in
// pieces, and the column's name goes between them. Types that are neither here nor
// in postgresBinaryTypes are cast to text.
var (
	postgresProjections = map[string][]string{
		"text": bareName, "varchar": bareName, "bpchar": bareName, // a cast would remove CHAR's trailing spaces

		"bytea":       {"encode(", ", 'hex')"},
		"float4":      {"encode(float4send(", "), 'hex')"},
		"float8":      {"encode(float8send(", "), 'hex')"},
		"interval":    {"encode(interval_send(", "), 'hex')"},
		"inet":        {"abbrev(", ")"}, // a cast would add /32
		"date":        {"to_json(", ") #>> '{}'"},
		"timestamp":   {"to_json(", ") #>> '{}'"},
		"timestamptz": {"to_json(", " AT TIME ZONE 'UTC') #>> '{}'"},
	}
	postgresAsText = []string{"CAST(", " AS text)"}
)

func (postgresDatabase) projection(c schema.Column) []string {
	if pieces, ok := postgresProjections[c.DatabaseType]; ok {
		return pieces
	}
	if binType, ok := postgresBinaryTypes[c.DatabaseType]; ok {
		return []string{"encode(" + binType.sendFunc + "(", "), 'hex')"}
	}
	return postgresAsText
}

// postgresSelect applies the column's projection to an expression of the column's type.
func postgresSelect(c schema.Column, expression string) string {
	return strings.Join(postgresDatabase{}.projection(c), expression)
}

func (postgresDatabase) selectArgument(c schema.Column) string {
	return postgresSelect(c, "CAST($1 AS "+c.Cast+")")
}

func (postgresDatabase) selectComputed(c schema.Column, expression string) string {
	return postgresSelect(c, "CAST("+expression+" AS "+c.Cast+")")
}

// placeholder takes its argument as text and casts it on the server, so that the driver's encoding of the column's type
// does not matter.
func (postgresDatabase) placeholder(c schema.Column, n int) string {
	return "CAST(CAST($" + strconv.Itoa(n) + " AS text) AS " + c.Cast + ")"
}

func (p postgresDatabase) keyPlaceholder(c schema.Column, n int) string { return p.placeholder(c, n) }
func (p postgresDatabase) keyArg(c schema.Column, v any) any            { return p.arg(c, v) }
func (p postgresDatabase) stored(c schema.Column, v any) (any, error)   { return p.typed(c, v) }

func (postgresDatabase) asStored(c schema.Column, v any, n int) (string, any) {
	placeholder := schema.PostgreSQL.Placeholder(n)
	switch c.DatabaseType {
	case "numeric", "time", "timetz", "timestamp", "timestamptz":
		placeholder = "CAST(" + placeholder + " AS " + c.Cast + ")"
	}
	return placeholder, v
}

// whereExactly returns a condition that the column holds exactly v. For most types
// it compares the values as text. Some types have no equality operator, and others
// treat different values as equal, such as 1.0 and 1.00, or one day and 24 hours.
// For integers and other types whose operator is exact, it uses only the operator.
func (p postgresDatabase) whereExactly(c schema.Column, v any, n int) (string, []any) {
	name := schema.PostgreSQL.Quote(c.Name)
	placeholder := p.placeholder(c, n)
	where := "(" + postgresSelect(c, name) + `) COLLATE "C" = (` + postgresSelect(c, placeholder) + ")"
	switch c.DatabaseType {
	case "int2", "int4", "int8", "uuid", "bool", "date", "timestamp", "timestamptz":
		where = name + " = " + placeholder
	case "text", "varchar", "bpchar", "numeric": // the added comparison lets the server use an index
		where = name + " = " + placeholder + " AND " + where
	}
	return where, []any{p.arg(c, v)}
}

// javaReadsDifferently reports whether Java's driver reads the column in a different form than images hold.
func javaReadsDifferently(c schema.Column) bool {
	_, isBinary := postgresBinaryTypes[c.DatabaseType]
	return isBinary || c.DatabaseType == schema.Composed
}

func (postgresDatabase) typed(c schema.Column, v any) (any, error) {
	text, err := asText(v)
	if err != nil {
		return nil, err
	}
	switch c.DatabaseType {
	case "text", "varchar": // saves the searches below
		return textValue(v)
	case "int2", "int4":
		n, err := strconv.ParseInt(text, 10, 32)
		return int32(n), err
	case "int8", "oid":
		return strconv.ParseInt(text, 10, 64)
	case "bool":
		return strconv.ParseBool(text)
	case "numeric":
		if strings.HasSuffix(text, "N") || strings.HasSuffix(text, "y") { // NaN, Infinity
			return strconv.ParseFloat(text, 64)
		}
		return Decimal(text), nil
	case "float4", "float8", "interval", "bytea":
		return postgresBinary(c.DatabaseType, text)
	case "date":
		return Date(text), nil
	case "time":
		return Time(trimFraction(text)), nil
	case "timestamp":
		return Timestamp(trimFraction(strings.Replace(text, "T", " ", 1))), nil
	case "timestamptz":
		return Instant(trimFraction(strings.Replace(text, "T", " ", 1))), nil
	case "bit":
		if c.Cast == "bit(1)" { // pgjdbc reads it as a boolean
			return text == "1", nil
		}
	}
	if binType, ok := postgresBinaryTypes[c.DatabaseType]; ok {
		text, err := binType.fromHex(text)
		return binType.value(c, text), err
	}
	return postgresText(c, v)
}

// postgresBinaryWidths has the length in bytes of each fixed-width type that postgresBinary decodes.
var postgresBinaryWidths = map[string]int{"float4": 4, "float8": 8, "interval": 16}

// postgresBinary decodes a value that the server sent in its binary format, encoded as hexadecimal.
func postgresBinary(base, text string) (any, error) {
	b, err := hex.DecodeString(text)
	if err != nil {
		return nil, err
	}
	if base == "bytea" {
		return b, nil
	}
	if width := postgresBinaryWidths[base]; len(b) != width {
		return nil, fmt.Errorf("%d bytes, want %d", len(b), width)
	}
	switch base {
	case "float4":
		return math.Float32frombits(binary.BigEndian.Uint32(b)), nil
	case "float8":
		return math.Float64frombits(binary.BigEndian.Uint64(b)), nil
	}
	return Interval{
		Micros: int64(binary.BigEndian.Uint64(b)),
		Days:   int32(binary.BigEndian.Uint32(b[8:])),
		Months: int32(binary.BigEndian.Uint32(b[12:])),
	}, nil
}

// postgresText converts a value of a type that images hold as text. It fails for any other type.
func postgresText(c schema.Column, v any) (any, error) {
	text, err := asText(v)
	if err != nil {
		return nil, err
	}
	switch c.DatabaseType {
	case "text", "varchar", "bpchar", "char", "name", "citext", "enum", "timetz", "xml":
		return textValue(v)
	case "uuid":
		return UUID(text), nil
	case "json", "jsonb", "inet", "cidr", "macaddr", "macaddr8", "bit", "varbit", "int4range", "int8range", "numrange", "tsvector", "tsquery":
		return Object{c.DatabaseType, text}, nil
	case "_int2", "_int4", "_int8", "_numeric", "_bool", "_text", "_varchar", "_uuid":
		return Array{c.DatabaseType[1:], text}, nil
	case schema.Composed:
		return Object{c.Cast, text}, nil
	}
	return nil, fmt.Errorf("images hold no values of this type")
}

// arg formats an image value as the text that placeholder's casts expect.
func (postgresDatabase) arg(c schema.Column, v any) any {
	switch v := v.(type) {
	case nil:
		return nil
	case bool:
		if c.DatabaseType == "bit" {
			if v {
				return "1"
			}
			return "0"
		}
	case []byte:
		return `\x` + hex.EncodeToString(v)
	case float32:
		return postgresFloat(float64(v), 32)
	case float64:
		return postgresFloat(v, 64)
	case Instant:
		text := string(v)
		if strings.HasSuffix(text, "infinity") {
			return text
		}
		if withoutEra, isBC := strings.CutSuffix(text, " BC"); isBC {
			return withoutEra + "+00 BC"
		}
		return text + "+00"
	case Object:
		return v.Text
	case Array:
		return v.Text
	}
	return fmt.Sprint(v)
}

func postgresFloat(f float64, bits int) string {
	if math.IsInf(f, 0) {
		return strings.TrimPrefix(fmt.Sprint(f)+"inity", "+") // turns +Inf into Infinity
	}
	return strconv.FormatFloat(f, 'g', -1, bits)
}

// Retyped converts a value decoded from an undo record to the image value that Typed would return for the column. This
// is needed because a record has less information about PostgreSQL's types than the catalogue has. instant is the same
// value, decoded in UTC.
//
// Retyped fails if the recorded value does not determine the column's content, for example a TIMETZ without its zone.
func Retyped(c schema.Column, v, instant any) (any, error) {
	if v == nil {
		return nil, nil
	}
	if binType, ok := postgresBinaryTypes[c.DatabaseType]; ok {
		return binType.retyped(c, v)
	}
	switch text := v.(type) {
	case Timestamp:
		if at, ok := instant.(Timestamp); ok && c.DatabaseType == "timestamptz" {
			return Instant(at), nil
		}
	case Time:
		if c.DatabaseType == "timetz" {
			return nil, fmt.Errorf("column %s (%s): %s is without its time zone", c.Name, c.Cast, text)
		}
	case string: // a type that has no class in Java
		switch c.DatabaseType {
		case "bool", "float4", "float8", "bytea", "interval":
			// Keep the value as it was recorded.
		default:
			return Typed(schema.PostgreSQL, c, text)
		}
	}

	// Converting an empty text only tests whether images can hold the column's type.
	_, err := postgresText(c, "")
	if err != nil && !postgresDedicatedTypes[c.DatabaseType] {
		return nil, fmt.Errorf("column %s (%s): %w", c.Name, c.Cast, err)
	}
	return v, nil
}

// postgresDedicatedTypes is the set of types that typed converts to a dedicated Go type, rather than through postgresText.
var postgresDedicatedTypes = map[string]bool{
	"int2": true, "int4": true, "int8": true, "oid": true, "bool": true, "numeric": true, "float4": true, "float8": true,
	"interval": true, "bytea": true, "date": true, "time": true, "timestamp": true, "timestamptz": true,
}

// SelectJSON returns an expression that reads all the columns as one JSON text. FromJSON decodes that text.
func SelectJSON(qualifier string, columns []schema.Column) string {
	list := make([]string, len(columns))
	for i, c := range columns {
		list[i] = postgresSelect(c, schema.PostgreSQL.Quote(qualifier)+"."+schema.PostgreSQL.Quote(c.Name))
	}
	return "CAST(to_json(ROW(" + strings.Join(list, ", ") + ")) AS text)"
}

// FromJSON builds an image row from the result of a SelectJSON expression.
func FromJSON(t *schema.Table, columns []schema.Column, text string) (Row, error) {
	var fields map[string]*string // PostgreSQL names a ROW's fields f1, f2 …
	if err := json.Unmarshal([]byte(text), &fields); err != nil {
		return nil, fmt.Errorf("the text of a row of table %s: %w", t.Name, err)
	}
	values := make([]any, len(columns))
	for i := range columns {
		if field := fields["f"+strconv.Itoa(i+1)]; field != nil {
			values[i] = *field
		}
	}
	return FromRow(schema.PostgreSQL, t, columns, values)
}
