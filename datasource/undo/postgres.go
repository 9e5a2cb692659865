package undo

import (
	"bytes"
	"encoding/json"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/qiao-tx/qiao/datasource/image"
)

// This file converts PostgreSQL's values to and from the JSON of an undo record, and
// builds PostgreSQL's undo statements. The JSON must be the same as Seata's Java
// client writes with the library Jackson, so that Go and Java can roll back each
// other's branches. Most values are written as ["Java class", value], and some as
// objects with a member "@class".

// Java classes of PostgreSQL's values.
const (
	classUUID       = "java.util.UUID"
	classPGobject   = "org.postgresql.util.PGobject"
	classPGInterval = "org.postgresql.util.PGInterval"
	arrayClass      = "sql.serial.SerialArray" // relative to Seata's package and classPath
)

type (
	// wireObject is Jackson's JSON form of the class PGobject of pgjdbc, PostgreSQL's JDBC driver.
	wireObject struct {
		Class string `json:"@class"`
		Type  string `json:"type"`
		Value string `json:"value"`
		Null  bool   `json:"null"`
	}
	// wireInterval is Jackson's JSON form of pgjdbc's PGInterval.
	wireInterval struct {
		Class        string      `json:"@class"`
		Type         string      `json:"type"`
		Value        string      `json:"value"`
		Years        int64       `json:"years"`
		Months       int64       `json:"months"`
		Days         int64       `json:"days"`
		Hours        int64       `json:"hours"`
		Minutes      int64       `json:"minutes"`
		WholeSeconds int64       `json:"wholeSeconds"`
		MicroSeconds int64       `json:"microSeconds"`
		Seconds      json.Number `json:"seconds"`
		Null         bool        `json:"null"`
	}
	// wireArray is Jackson's JSON form of Seata's SerialArray. Array repeats Elements. Java writes that member, but
	// never reads it.
	wireArray struct {
		Class     string          `json:"@class"`
		Elements  json.RawMessage `json:"elements"`
		BaseType  int             `json:"baseType"`
		BaseName  string          `json:"baseTypeName"`
		Array     json.RawMessage `json:"array"`
		ResultSet any             `json:"resultSet"`
	}
)

// appendPostgres encodes a value of a type that only PostgreSQL has.
func (c Codec) appendPostgres(dst []byte, v any) ([]byte, error) {
	switch v := v.(type) {
	case image.Instant:
		// An Instant is in UTC, and Java's Timestamp is an absolute time, so Codec.Zone must not apply.
		return Codec{Package: c.Package}.appendMoment(dst, classTimestamp, string(v))
	case image.UUID:
		return appendTyped(dst, classUUID, string(v))
	case image.Object:
		return appendJSON(dst, wireObject{Class: classPGobject, Type: v.Type, Value: v.Text})
	case image.Interval:
		return appendInterval(dst, v)
	case image.Array:
		return c.appendArray(dst, v)
	}
	return nil, fmt.Errorf("a %T has no Java form", v)
}

// The number of microseconds in each unit of an interval.
const (
	microsPerSecond = int64(time.Second / time.Microsecond)
	microsPerMinute = 60 * microsPerSecond
	microsPerHour   = 60 * microsPerMinute
)

// appendInterval encodes an interval as a PGInterval, split into the fields of that class.
func appendInterval(dst []byte, i image.Interval) ([]byte, error) {
	w := wireInterval{
		Class: classPGInterval, Type: "interval", Years: int64(i.Months / 12), Months: int64(i.Months % 12), Days: int64(i.Days),
		Hours: i.Micros / microsPerHour, Minutes: i.Micros % microsPerHour / microsPerMinute,
		WholeSeconds: i.Micros % microsPerMinute / microsPerSecond, MicroSeconds: i.Micros % microsPerSecond,
	}
	if w.Hours > math.MaxInt32 || w.Hours < math.MinInt32 {
		// PGInterval cannot hold this value. The main example is 'infinity', which exists since PostgreSQL 17.
		return appendJSON(dst, wireObject{Class: classPGobject, Type: "interval", Value: i.String()})
	}
	seconds := decimalSeconds(w.WholeSeconds, w.MicroSeconds)
	w.Seconds = json.Number(seconds)
	w.Value = fmt.Sprintf("%d years %d mons %d days %d hours %d mins %s secs", w.Years, w.Months, w.Days, w.Hours, w.Minutes, seconds)
	return appendJSON(dst, w)
}

// decimalSeconds formats seconds with at least one fractional digit, such as "3.0" or "-0.25".
func decimalSeconds(whole, micros int64) string {
	sign := ""
	if whole < 0 || micros < 0 {
		sign = "-"
		whole = -whole
		micros = -micros
	}
	fraction := strings.TrimRight(fmt.Sprintf("%06d", micros), "0")
	if fraction == "" {
		fraction = "0"
	}
	return fmt.Sprintf("%s%d.%s", sign, whole, fraction)
}

// decodeObject decodes a value that Jackson writes as a JSON object with an "@class" member.
func (c Codec) decodeObject(raw json.RawMessage) (any, error) {
	head, err := decodeAs[struct {
		Class string `json:"@class"`
	}](raw)
	if err != nil {
		return nil, err
	}
	switch {
	case head.Class == "":
		return nil, undecodable("an object without a class where a value was expected")
	case head.Class == classPGobject:
		o, err := decodeAs[wireObject](raw)
		if o.Null {
			return nil, err
		}
		if o.Type == "interval" {
			var i image.Interval
			if _, err := fmt.Sscanf(o.Value, "%d months %d days %d microseconds", &i.Months, &i.Days, &i.Micros); err != nil {
				return nil, undecodable("an interval %q", o.Value)
			}
			return i, nil
		}
		return image.Object{Type: o.Type, Text: o.Value}, err
	case head.Class == classPGInterval:
		return decodeInterval(raw)
	case checkClass(head.Class, arrayClass) == nil:
		return c.decodeArray(raw)
	}
	return nil, fmt.Errorf("%w: a value of class %q", ErrForeign, head.Class)
}

func decodeInterval(raw json.RawMessage) (any, error) {
	w, err := decodeAs[wireInterval](raw)
	if err != nil {
		return nil, err
	}
	if w.Null {
		return nil, nil
	}
	months := w.Years*12 + w.Months
	for _, n := range []int64{w.Years, w.Months, w.Days, w.Hours, w.Minutes, w.WholeSeconds, w.MicroSeconds, months} {
		if n > math.MaxInt32 || n < math.MinInt32 {
			return nil, undecodable("an interval with the field %d", n)
		}
	}
	return image.Interval{
		Months: int32(months), Days: int32(w.Days),
		Micros: w.Hours*microsPerHour + w.Minutes*microsPerMinute + w.WholeSeconds*microsPerSecond + w.MicroSeconds,
	}, nil
}

func decodeUUID(raw json.RawMessage) (any, error) {
	text, err := decodeAs[string](raw)
	if err != nil {
		return nil, err
	}
	text = strings.ToLower(text)
	for i, r := range text {
		allowed := "0123456789abcdef"
		if i == 8 || i == 13 || i == 18 || i == 23 { // A UUID has groups of 8, 4, 4, 4 and 12 digits.
			allowed = "-"
		}
		if !strings.ContainsRune(allowed, r) {
			return nil, undecodable("%q is no UUID", text)
		}
	}
	if len(text) != 36 {
		return nil, undecodable("%q is no UUID", text)
	}
	return image.UUID(text), nil
}

// arrayElements maps the PostgreSQL type of an array's elements to their Java class and java.sql.Types number.
var arrayElements = map[string]struct {
	class string
	jdbc  int
}{
	"int2": {classShort, 5}, "int4": {classInteger, 4}, "int8": {classLong, -5}, "numeric": {classBigDecimal, 2},
	"bool": {classBoolean, -7}, "text": {classString, 12}, "varchar": {classString, 12}, "uuid": {classUUID, 1111},
	"float4": {classFloat, 7}, "float8": {classDouble, 8},
}

// appendArray encodes an array as a SerialArray. It falls back to PostgreSQL's text form for arrays that a SerialArray
// cannot hold: unknown element types, numbers that include NaN, and arrays of arrays, which Java itself cannot read
// back.
func (c Codec) appendArray(dst []byte, a image.Array) ([]byte, error) {
	elementType, known := arrayElements[a.Elements]
	elements, flat := splitArray(a.Text)
	if !known || !flat {
		return appendJSON(dst, a.Text)
	}
	mayHoldNaN := elementType.class == classBigDecimal || elementType.class == classFloat || elementType.class == classDouble
	if mayHoldNaN && slices.ContainsFunc(elements, isNotNumber) {
		return appendJSON(dst, a.Text)
	}

	// A SerialArray lists its elements twice: with their classes in Elements, and mostly without them in Array.
	typed := make([]json.RawMessage, len(elements))
	untyped := make([]json.RawMessage, len(elements))
	for i, e := range elements {
		typed[i] = json.RawMessage("null")
		if e != nil {
			value, err := appendElement(nil, elementType.class, *e)
			if err != nil {
				return nil, err
			}
			typed[i] = value
		}
		untyped[i] = typed[i]
		var parts [2]json.RawMessage // [class, value]
		if elementType.class != classBigDecimal && json.Unmarshal(typed[i], &parts) == nil && parts[1] != nil {
			untyped[i] = parts[1] // Drop the element's class, because the array's class already implies it.
		}
	}

	class := "[L" + elementType.class + ";" // Java's name for an array of that class
	w := wireArray{Class: c.javaPackage() + classPath + arrayClass, BaseType: elementType.jdbc, BaseName: a.Elements}
	var err error
	w.Elements, err = appendTyped(nil, class, typed)
	if err != nil {
		return nil, err
	}
	w.Array, err = appendTyped(nil, class, untyped)
	if err != nil {
		return nil, err
	}
	return appendJSON(dst, w)
}

// appendElement encodes one array element, given in PostgreSQL's text form, as a value of the Java class.
func appendElement(dst []byte, class, text string) ([]byte, error) {
	switch class {
	case classString:
		return appendString(dst, 0 /* jdbcType */, text)
	case classBoolean:
		return appendJSON(dst, text == "t")
	case classInteger, classShort, classLong:
		n, err := strconv.ParseInt(text, 10, 64)
		if err != nil {
			return append(dst, text...), err
		}
		if class == classInteger { // Jackson writes an Integer without its class.
			return append(dst, text...), nil
		}
		return appendTypedInt(dst, class, n), nil
	case classFloat, classDouble:
		f, err := strconv.ParseFloat(text, 64)
		if err != nil {
			return nil, err
		}
		bits := 64
		if class == classFloat {
			bits = 32
		}
		return appendFloat(dst, class, f, bits)
	case classUUID:
		return appendTyped(dst, class, text)
	}
	return appendDecimal(dst, text)
}

func isNotNumber(text *string) bool { return text != nil && !isNumber(*text) }

// splitArray splits the text form of an array, such as {1,NULL,3}, into its elements. A nil element means NULL. flat is
// false unless the array has one dimension, with a lower bound of 1.
func splitArray(text string) (elements []*string, flat bool) {
	if len(text) < 2 || text[0] != '{' || text[len(text)-1] != '}' {
		return nil, false
	}
	inner := text[1 : len(text)-1]
	for inner != "" {
		var element strings.Builder
		quoted := inner[0] == '"'
		i := 0
		if quoted {
			for i = 1; i < len(inner) && inner[i] != '"'; i++ {
				if inner[i] == '\\' && i+1 < len(inner) {
					i++
				}
				element.WriteByte(inner[i])
			}
			i++
		} else {
			for ; i < len(inner) && inner[i] != ','; i++ {
				if inner[i] == '{' || inner[i] == '"' {
					return nil, false
				}
				element.WriteByte(inner[i])
			}
		}
		value := element.String()
		elements = append(elements, &value)
		if !quoted && value == "NULL" {
			elements[len(elements)-1] = nil
		}
		if i >= len(inner) {
			break
		}
		if inner[i] != ',' {
			return nil, false
		}
		inner = inner[i+1:]
	}
	return elements, true
}

// maxDimensions is PostgreSQL's limit on the dimensions of an array.
const maxDimensions = 6

func (c Codec) decodeArray(raw json.RawMessage) (any, error) {
	w, err := decodeAs[wireArray](raw)
	if err != nil {
		return nil, err
	}
	elementType, known := arrayElements[w.BaseName]
	if !known {
		return nil, fmt.Errorf("%w: an array of %s", ErrForeign, w.BaseName)
	}
	text, err := c.arrayText(w.Elements, elementType.class, maxDimensions)
	return image.Array{Elements: w.BaseName, Text: text}, err
}

// arrayText converts the JSON elements of a SerialArray to PostgreSQL's text form.
//
// Up to Seata 2.5, each dimension is written as [class, elements]. Seata 2.6 omits most classes. The two forms cannot
// be confused, because no array has both a string and an array as its elements.
func (c Codec) arrayText(raw json.RawMessage, class string, dimensionsLeft int) (string, error) {
	elements, err := decodeAs[[]json.RawMessage](raw)
	if err != nil {
		return "", err
	}
	hasArrayClass := len(elements) == 2 && bytes.HasPrefix(elements[0], []byte(`"[`)) && elements[1][0] == '['
	if hasArrayClass {
		elements, err = decodeAs[[]json.RawMessage](elements[1])
		if err != nil {
			return "", err
		}
	}
	if elements == nil || dimensionsLeft == 0 {
		return "", undecodable("an array without elements, or of more than %d dimensions", maxDimensions)
	}
	texts := make([]string, len(elements))
	for i, e := range elements {
		scalarWithClass := class != classString && bytes.HasPrefix(e, []byte(`["java.`))
		if e[0] == '[' && !scalarWithClass {
			texts[i], err = c.arrayText(e, class, dimensionsLeft-1)
			if err != nil {
				return "", err
			}
			continue
		}
		v, err := c.decodeValue(e)
		if err != nil {
			return "", err
		}
		texts[i] = elementText(v)
	}
	return "{" + strings.Join(texts, ",") + "}", nil
}

// withoutExponent converts a small number from BigDecimal's scientific notation to plain digits. For example, 1.0E-8
// becomes 0.000000010.
func withoutExponent(number string) string {
	mantissa, exponent, _ := strings.Cut(number, "E-")
	places, err := strconv.ParseInt(exponent, 10, 16)
	if err != nil || places < 1 {
		return number
	}
	digits := strings.TrimPrefix(mantissa, "-")
	sign := strings.TrimSuffix(mantissa, digits)
	return sign + "0." + strings.Repeat("0", int(places)-1) + strings.Replace(digits, ".", "", 1)
}

// elementText formats one array element as PostgreSQL does.
func elementText(v any) string {
	switch v := v.(type) {
	case nil:
		return "NULL"
	case bool:
		if v {
			return "t"
		}
		return "f"
	case image.Decimal:
		return withoutExponent(string(v))
	case string:
		special := func(r rune) bool { return strings.ContainsRune("{},\"\\ \t\n\r\v\f", r) }
		if v != "" && !strings.EqualFold(v, "NULL") && !slices.ContainsFunc([]rune(v), special) {
			return v
		}
		return `"` + strings.NewReplacer(`\`, `\\`, `"`, `\"`).Replace(v) + `"`
	}
	return fmt.Sprint(v)
}

// insertPostgres builds the INSERT that restores deleted rows. OVERRIDING SYSTEM VALUE lets it restore identity columns
// too.
func (s *rowSet) insertPostgres() Statement {
	// RowSet passes the rows as one array argument for each column, starting at
	// placeholder $1. Member refers to one of its columns.
	from, args := image.RowSet(s.columns, len(s.rows), 1, s.value)
	members := make([]string, len(s.columns))
	for i, c := range s.columns {
		members[i] = image.Member(c, i)
	}
	query := "INSERT INTO " + s.table.Quoted(s.dialect) + " (" + s.columnList() + ") OVERRIDING SYSTEM VALUE SELECT " +
		strings.Join(members, ", ") + " FROM " + from
	return Statement{SQL: query, Args: args}
}

// updatePostgres builds one UPDATE that restores all rows. It joins the table by its key with a row set of the old
// values.
func (s *rowSet) updatePostgres() Statement {
	columns := slices.Clone(s.columns)
	set := make([]string, len(columns))
	for i, c := range columns {
		set[i] = s.dialect.Quote(c.Name) + " = " + image.Member(c, i)
	}
	where := make([]string, len(s.table.PrimaryKey))
	for i, name := range s.table.PrimaryKey {
		c, _ := s.table.Column(name)
		where[i] = `"qiao:table".` + s.dialect.Quote(name) + c.Equals() + image.Member(c, len(columns))
		columns = append(columns, c)
	}
	// Each row of the row set has the old values first, and then the key.
	from, args := image.RowSet(columns, len(s.rows), 1, func(row, column int) any {
		if column < len(s.columns) {
			return s.value(row, column)
		}
		return s.keys[row][column-len(s.columns)]
	})
	query := "UPDATE " + s.table.Quoted(s.dialect) + ` AS "qiao:table" SET ` + strings.Join(set, ", ") +
		" FROM " + from + " WHERE " + strings.Join(where, " AND ")
	return Statement{SQL: query, Args: args}
}
