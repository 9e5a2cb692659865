package undo

import (
	"maps"
	"math"
	"slices"
	"strings"
	"time"
	"unicode"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// This file decides whether a Java service may roll back a record that Qiao writes.
//
// Java's resource manager does not verify the values that it writes, and assumes that a row which it cannot find is
// already undone. So a wrong rollback would go unnoticed. Java may therefore undo only the cases that
// TestSpringBootUndoesOnlyWhatItRestores in test/javaclient shows it to restore correctly. Any addition to the lists
// below needs a case in that test.

// javaUse is a way in which Java uses a value during a rollback. The values are ordered: a type that is safe for one
// use is also safe for the uses before it.
type javaUse uint8

const (
	javaCompares javaUse = iota + 1 // compares it with the current row
	javaWrites                      // writes it back into the row
	javaFindsBy                     // finds the row by it, as a key
)

// javaType says which uses and values of a column type Java handles correctly.
type javaType struct {
	maxUse javaUse
	// exact reports whether Java handles a particular value correctly. If it is nil, Java handles all values.
	exact func(c Codec, v any) bool
}

var (
	javaKey   = javaType{maxUse: javaFindsBy}
	javaValue = javaType{maxUse: javaWrites}
)

var mysqlForJava = map[string]javaType{
	"tinyint": javaKey, "smallint": javaKey, "mediumint": javaKey,
	"int": javaKey, "bigint": javaKey,
	"decimal": javaKey, "float": {javaWrites, isOrdinaryNumber}, "double": {javaWrites, isOrdinaryNumber}, "bit": javaValue,
	"char": javaKey, "varchar": javaKey, "tinytext": javaValue, "text": javaValue, "mediumtext": javaValue, "longtext": javaValue,
	"binary": javaValue, "varbinary": javaValue, "tinyblob": javaValue, "blob": javaValue, "mediumblob": javaValue, "longblob": javaValue,
	"enum": javaValue, "set": javaValue, "json": {javaWrites, isParsedExactly}, "geometry": javaValue, "point": javaValue,
	"date": {javaWrites, isOrdinaryTime}, "time": {javaWrites, isOrdinaryTime}, "datetime": {javaWrites, isOrdinaryTime}, "year": {javaWrites, isOrdinaryTime},
	// Java would write a TIMESTAMP in its own session's time_zone, which may differ, and in which an hour may occur
	// twice.
	"timestamp": {javaCompares, isOrdinaryTime},
}

var postgresForJava = map[string]javaType{
	"int2": javaKey, "int4": javaKey, "int8": javaKey, "oid": javaValue, "numeric": {javaFindsBy, isOrdinaryNumber},
	"float4": {javaWrites, isOrdinaryNumber}, "float8": {javaWrites, isOrdinaryNumber}, "bool": javaValue,
	"bpchar": javaKey, "varchar": javaKey, "text": javaKey, "uuid": javaKey, "bytea": javaValue,
	"json": javaValue, "jsonb": javaValue, "inet": javaValue, "varbit": javaValue, "int4range": javaValue,
	"date": {javaWrites, isOrdinaryTime}, "time": {javaWrites, isOrdinaryTime},
	"timestamp": {javaWrites, isOrdinaryTime}, "timestamptz": {javaWrites, isOrdinaryTime},
}

// mariaDBForJava replaces mysqlForJava for MariaDB's JDBC driver, which reads some types into different classes than
// MySQL's driver does.
var mariaDBForJava = func() map[string]javaType {
	types := maps.Clone(mysqlForJava)
	for _, name := range []string{"tinyint", "smallint", "enum", "set", "geometry", "point", "datetime"} {
		delete(types, name)
	}
	types["bigint"] = javaType{javaFindsBy, func(_ Codec, v any) bool { return fitsJDBCType(schema.JDBCBigInt, v) }}
	return types
}()

// GoOnly reports whether an entry for table t must not be rolled back by a Java service, because Java might not restore
// it exactly. resourceID is the JDBC URL that identifies the database, and shows which driver the Java services use.
func (c Codec) GoOnly(resourceID string, t *schema.Table, e Entry) bool {
	types := dialects[c.Dialect].javaTypes
	if types == nil { // Seata does not support the database
		return false
	}
	if strings.HasPrefix(resourceID, "jdbc:mariadb:") {
		types = mariaDBForJava
	}
	dependsOnSession := len(e.Settings) > 0 || len(e.Session) > 0 || t.Policies
	if e.Extension != "" || dependsOnSession {
		return true
	}
	if !isPlainName(t.Schema) || !isPlainName(t.Name) {
		return true
	}
	if hasSideEffects(t, e) || rowsInterfere(t, e) {
		return true
	}
	return !c.javaHandles(types, t, e, javaWrites) || !c.javaHandles(types, t, e, javaCompares)
}

// hasSideEffects reports whether a trigger or a foreign key acts on the statement or on its undo.
func hasSideEffects(t *schema.Table, e Entry) bool {
	if len(e.Shape.Cascades) > 0 {
		return true
	}
	if e.Kind == sqlparse.Insert && len(t.Cascades(nil)) > 0 { // An INSERT is undone by a DELETE, which may cascade.
		return true
	}
	fires := func(r schema.Trigger) bool { return triggerFires(r, e.Kind) }
	isStamped := func(c schema.Column) bool { return c.Stamped }
	return slices.ContainsFunc(t.Triggers, fires) || slices.ContainsFunc(t.Columns, isStamped)
}

// triggerFires reports whether a statement of the given kind, or its undo, fires the trigger. INSERT and DELETE
// undo each other.
func triggerFires(trigger schema.Trigger, kind sqlparse.Kind) bool {
	if kind == sqlparse.Update {
		return trigger.Update
	}
	return trigger.Insert || trigger.Delete
}

// rowsInterfere reports whether Java might fail to undo an entry because its rows depend on each other.
//
// Java undoes the rows one by one in their recorded order, which can violate a unique or foreign key. It then retries
// the rollback forever. Java also identifies a row by its key values joined with "_", which is ambiguous if a value
// contains that character.
func rowsInterfere(t *schema.Table, e Entry) bool {
	rows := e.Before.Rows
	if e.Kind == sqlparse.Insert {
		rows = e.After.Rows
	}
	if len(rows) < 2 {
		return false
	}
	hasAmbiguousKey := func(row image.Row) bool {
		return slices.ContainsFunc(row, func(f image.Field) bool {
			text, _ := f.Value.(string)
			return f.Key && strings.Contains(text, "_")
		})
	}
	refersToOwnTable := func(k schema.Reference) bool { return k.Table == t.Name }
	if slices.ContainsFunc(t.References, refersToOwnTable) {
		return true
	}
	if e.Kind == sqlparse.Update && slices.ContainsFunc(e.Assigned(), t.IsUnique) {
		return true
	}
	return len(t.PrimaryKey) > 1 && slices.ContainsFunc(rows, hasAmbiguousKey)
}

// javaHandles reports whether Java handles all values of one image correctly. It checks the before image if use is
// javaWrites, and the after image if use is javaCompares. All rows of an image have the same columns.
func (c Codec) javaHandles(types map[string]javaType, t *schema.Table, e Entry, use javaUse) bool {
	img := e.After
	if use == javaWrites {
		img = e.Before
	}
	if len(img.Rows) == 0 {
		return true
	}
	undoInserts := e.Kind == sqlparse.Delete
	for i, f := range img.Rows[0] {
		column, _ := t.Column(f.Name)
		support := types[typeName(column)]
		neededUse := use
		if f.Key {
			neededUse = javaFindsBy
		}
		if support.maxUse < neededUse || column.JDBCType == schema.JDBCDistinct { // JDBCDistinct is a PostgreSQL domain.
			return false
		}
		isComputed := column.Generated || undoInserts && column.Identity
		if column.Hidden || isComputed || !isPlainName(f.Name) {
			return false
		}

		zeroIsRegenerated := undoInserts && column.AutoIncrement && dialects[c.Dialect].generatesForZero // MySQL replaces an inserted 0 by a new id.
		for _, row := range img.Rows {
			v := row[i].Value
			if v == nil {
				continue
			}
			if zeroIsRegenerated && isZero(v) {
				return false
			}
			if f.Key && !fitsJDBCType(f.Type, v) {
				return false
			}
			if support.exact != nil && !support.exact(c, v) {
				return false
			}
		}
	}
	return true
}

// typeName returns a column's type without its size and attributes, such as "int" for "int(11) unsigned".
func typeName(c schema.Column) string {
	if end := strings.IndexAny(c.DatabaseType, "( "); end >= 0 {
		return c.DatabaseType[:end]
	}
	return c.DatabaseType
}

// isPlainName reports whether a name has only letters, digits and underscores. Java does not quote names that contain
// other characters.
func isPlainName(name string) bool {
	return !strings.ContainsFunc(name, func(r rune) bool { return r != '_' && !unicode.IsLetter(r) && !unicode.IsDigit(r) })
}

func isZero(v any) bool {
	switch v {
	case int32(0), int64(0), uint64(0), float32(0), float64(0), false:
		return true
	}
	return false
}

// fitsJDBCType reports whether a key value survives the conversion to its column's JDBC type. JDBC's integers are
// signed, and TINYINT(1) becomes a boolean.
func fitsJDBCType(jdbcType int, v any) bool {
	switch v := v.(type) {
	case int64:
		return jdbcType == schema.JDBCBigInt || v <= math.MaxInt32
	case uint64:
		return v <= math.MaxInt64
	}
	return jdbcType != schema.JDBCBit
}

// isOrdinaryNumber reports whether v is anything but NaN, an infinity or negative zero.
func isOrdinaryNumber(_ Codec, v any) bool {
	f, _ := v.(float64)
	if narrow, ok := v.(float32); ok {
		f = float64(narrow)
	}
	isNegativeZero := f == 0 && math.Signbit(f)
	return !math.IsNaN(f) && !math.IsInf(f, 0) && !isNegativeZero
}

// isParsedExactly reports whether MySQL parses all numbers in the text of a JSON
// document without loss. That is so if jsonPlaceholder finds no number that it has
// to correct.
func isParsedExactly(_ Codec, v any) bool {
	text, ok := v.(string)
	return ok && jsonPlaceholder(text) == plainJSONPlaceholder
}

// isOrdinaryTime reports whether Java's classes hold a date or time exactly. Most of these classes store an instant,
// which they interpret in the JVM's time zone. That zone is known only if the user has configured it (Codec.Zone).
func isOrdinaryTime(c Codec, v any) bool {
	var text string
	switch v := v.(type) {
	case image.Time:
		return isTimeOfDay(string(v))
	case image.Year:
		return c.Zone != nil && v >= firstReliableZoneYear
	case image.Instant:
		c.Zone = time.UTC // An Instant is in UTC, so it does not depend on the JVM's zone. c is a copy.
		text = string(v)
	case image.Date:
		text = string(v) + " 00:00:00"
	case image.DateTime:
		text = string(v)
	case image.Timestamp:
		text = string(v)
	case image.Moment:
		text = string(v.Local)
	}
	if c.Zone == nil {
		return false
	}
	t, ok := c.parseMoment(text)
	_, offsetBefore := t.Add(-maxDSTShift).Zone()
	_, offsetAfter := t.Add(maxDSTShift).Zone()
	return ok && t.Year() >= firstReliableZoneYear && offsetBefore == offsetAfter
}

const (
	// firstReliableZoneYear is the first year for which the time zone databases of Go and Java are expected to agree.
	firstReliableZoneYear = 1970
	// maxDSTShift is an upper bound for a daylight saving shift. A local time within this distance of a shift may be
	// ambiguous.
	maxDSTShift = 2 * time.Hour
)
