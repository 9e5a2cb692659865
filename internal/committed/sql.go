package committed

import (
	"encoding/hex"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// Query is SQL with its arguments.
type Query struct {
	SQL  string
	Args []any
}

// builder writes a query from pieces of the statement and from images.
type builder struct {
	Statement
	sql  strings.Builder
	args []any
	// numbers maps the statement's placeholders to their numbers in the new query, on PostgreSQL.
	numbers map[int]int
}

func (b *builder) query() Query { return Query{b.sql.String(), b.args} }

func (b *builder) text(pieces ...string) {
	for _, piece := range pieces {
		b.sql.WriteString(piece)
	}
}

func (b *builder) quote(name string) string { return b.Dialect.Quote(name) }

// terms appends pieces of the statement.
func (b *builder) terms(terms ...sqlparse.Term) {
	for _, term := range terms {
		if term.Param == 0 || term.Param > len(b.Args) { // The server reports a missing argument.
			b.text(term.Text)
			continue
		}
		number, reused := b.numbers[term.Param]
		if !reused {
			b.args = append(b.args, b.Args[term.Param-1])
			number = len(b.args)
		}
		if b.Dialect == schema.PostgreSQL { // The server infers one type for all uses of a placeholder.
			if b.numbers == nil {
				b.numbers = map[int]int{}
			}
			b.numbers[term.Param] = number
		}
		b.text(b.Dialect.Placeholder(number))
	}
}

// expression appends a part of the statement as it is written.
func (b *builder) expression(e sqlparse.Expression) { b.terms(b.Tree.Slice(e.Offsets())...) }

// conditions appends " AND (…)" for each condition. alias names the table of each occurrence.
func (b *builder) conditions(conditions []*condition, alias func(*occurrence) string) {
	for _, c := range conditions {
		b.text(" AND (")
		for _, p := range c.parts {
			if p.write != nil {
				p.write(b)
			} else {
				b.text(b.quote(alias(p.column.of)), ".", b.quote(p.column.name))
			}
		}
		b.text(")")
	}
}

// columnList appends the quoted names of the columns.
func (b *builder) columnList(columns []schema.Column) {
	for i, c := range columns {
		b.text(separator(i, ", "), b.quote(c.Name))
	}
}

func separator(i int, text string) string {
	if i == 0 {
		return ""
	}
	return text
}

// numberColumn is the column in which a test's rows have their numbers.
const numberColumn = "qiao:row"

// typedRows appends a subquery with the given rows, whose columns have the types and collations of the table t. A first,
// empty arm of a UNION provides those. The rows are numbered from first.
func (b *builder) typedRows(t *schema.Table, columns []schema.Column, rows [][]any, first int) {
	if b.Dialect != schema.PostgreSQL {
		// The limit keeps the server from moving a condition into the arms, where it would not use the column's collation.
		b.text("(SELECT * FROM ")
		defer b.text(" AS ", b.quote("qiao:typed"), " LIMIT ", strconv.Itoa(len(rows)), ")")
	}
	b.text("(SELECT ")
	b.columnList(columns)
	b.text(separator(len(columns), ", "), "0 AS ", b.quote(numberColumn), " FROM ", t.Quoted(b.Dialect), " WHERE 1 = 0")
	numbered := make([][]any, len(rows))
	for i, row := range rows {
		numbered[i] = append(slices.Clip(row), int64(first+i))
	}
	b.unionRows(append(slices.Clip(columns), schema.Column{DatabaseType: "int", Cast: "integer", JDBCType: schema.JDBCBigInt}), numbered)
	b.text(")")
}

// unionRows appends " UNION ALL …" with the given rows. All their values must be expressible.
func (b *builder) unionRows(columns []schema.Column, rows [][]any) {
	switch {
	case len(rows) == 0:
	case b.Dialect == schema.PostgreSQL:
		from, args := image.RowSet(columns, len(rows), len(b.args)+1, func(row, column int) any { return rows[row][column] })
		b.args = append(b.args, args...)
		b.text(" UNION ALL SELECT ")
		for i, c := range columns {
			b.text(separator(i, ", "), image.Member(c, i))
		}
		b.text(" FROM ", from)
	case b.Dialect == schema.SQLite: // It limits the arms of a UNION, but not the rows of VALUES.
		b.text(" UNION ALL SELECT ")
		for i, c := range columns {
			b.text(separator(i, ", "), fmt.Sprintf("CAST(column%d AS %s)", i+1, sqliteAffinities[c.JDBCType]))
		}
		b.text(" FROM (VALUES ")
		b.tuples(columns, rows)
		b.text(")")
	default:
		for _, row := range rows {
			b.text(" UNION ALL SELECT ")
			b.values(columns, row)
		}
	}
}

func (b *builder) tuples(columns []schema.Column, rows [][]any) {
	for i, row := range rows {
		b.text(separator(i, ", "), "(")
		b.values(columns, row)
		b.text(")")
	}
}

func (b *builder) values(columns []schema.Column, row []any) {
	for i, v := range row {
		b.text(separator(i, ", "))
		b.value(columns[i], v)
	}
}

// value appends an expressible value of an image.
func (b *builder) value(c schema.Column, v any) {
	if b.Dialect == schema.MySQL {
		literal, _ := mysqlLiteral(c, v)
		b.text(literal)
		return
	}
	b.args = append(b.args, image.Arg(b.Dialect, c, v))
	b.text(image.Placeholder(b.Dialect, c, len(b.args)))
}

// oneOf appends the rest of a condition that columns equal one of the rows, which begins with " IN".
func (b *builder) oneOf(columns []schema.Column, rows [][]any) {
	b.text(" IN (")
	switch b.Dialect {
	case schema.PostgreSQL:
		from, args := image.RowSet(columns, len(rows), len(b.args)+1, func(row, column int) any { return rows[row][column] })
		b.args = append(b.args, args...)
		b.text("SELECT ")
		for i, c := range columns {
			b.text(separator(i, ", "), image.Member(c, i))
		}
		b.text(" FROM ", from)
	case schema.SQLite:
		b.text("VALUES ")
		b.tuples(columns, rows)
	case schema.MySQL:
		b.tuples(columns, rows)
	}
	b.text(")")
}

// sqliteAffinities maps the types of SQLite's columns to the casts that give a value their affinity.
var sqliteAffinities = map[int]string{schema.JDBCBigInt: "INTEGER", schema.JDBCVarChar: "TEXT", schema.JDBCDouble: "REAL"}

// expressible reports whether SQL can give a value of an image the type of its column.
func expressible(d schema.Dialect, c schema.Column, v any) bool {
	switch d {
	case schema.MySQL:
		_, ok := mysqlLiteral(c, v)
		return ok
	case schema.SQLite: // A column may hold a value of any type, which a cast would change.
		_, isInteger := integer(v)
		_, isText := v.(string)
		_, isReal := v.(float64)
		affinity := sqliteAffinities[c.JDBCType]
		return affinity != "" && v == nil || affinity == "INTEGER" && isInteger || affinity == "TEXT" && isText || affinity == "REAL" && isReal
	case schema.PostgreSQL:
	}
	return !c.Opaque
}

// baseType returns a MySQL type without its sizes and options, and its sizes, such as "(10,2)".
func baseType(c schema.Column) (base, sizes string) {
	base, _, _ = strings.Cut(c.DatabaseType, " ")
	if open := strings.IndexByte(base, '('); open >= 0 {
		return base[:open], base[open:]
	}
	return base, ""
}

// isEnumeration reports whether c is MySQL's ENUM or SET. After a UNION, its values sort and convert like any text.
func isEnumeration(d schema.Dialect, c schema.Column) bool {
	base, _ := baseType(c)
	return d == schema.MySQL && (base == "enum" || base == "set")
}

// mysqlLiteral returns a value of an image as SQL. Literals keep a query without arguments on the text protocol.
func mysqlLiteral(c schema.Column, v any) (literal string, ok bool) {
	base, sizes := baseType(c)
	text := fmt.Sprint(image.Arg(schema.MySQL, c, v))
	isMadeOf := func(characters string) bool { return text != "" && strings.Trim(text, characters) == "" }
	cast := func(as string) string { return "CAST('" + text + "' AS " + as + sizes + ")" }
	if v == nil {
		return "NULL", true
	}
	switch base {
	case "tinyint", "smallint", "mediumint", "int", "bigint":
		if strings.Contains(c.DatabaseType, "unsigned") {
			return "CAST(" + text + " AS UNSIGNED)", isMadeOf("0123456789")
		}
		return text, isMadeOf("-0123456789")
	case "decimal":
		return cast("DECIMAL"), isMadeOf("-.0123456789")
	case "float", "double":
		number, err := strconv.ParseFloat(text, 64)
		literal = strconv.FormatFloat(number, 'e', -1, 64)
		if base == "float" {
			literal = "CAST(" + literal + " AS FLOAT)"
		}
		return literal, err == nil && sizes == ""
	case "date", "time", "datetime", "timestamp":
		isValid := isMadeOf("-:. 0123456789") && !strings.HasPrefix(text, "0000") && !strings.Contains(text[1:], "-00")
		if moment, ok := v.(image.Moment); ok {
			return "CAST(CONVERT_TZ('" + string(moment.UTC) + "', '+00:00', @@time_zone) AS DATETIME" + sizes + ")",
				isValid && strings.Trim(string(moment.UTC), "-:. 0123456789") == ""
		}
		return cast(strings.ToUpper(strings.Replace(base, "timestamp", "datetime", 1))), isValid
	case "char", "varchar", "tinytext", "text", "mediumtext", "longtext", "enum", "set", "json":
		_, isText := v.(string)
		literal = "_utf8mb4 x'" + hex.EncodeToString([]byte(text)) + "'" // This form takes the collation of a column.
		if base == "json" {
			literal = "CAST(" + literal + " AS JSON)"
		}
		return literal, isText
	case "uuid", "inet4", "inet6": // MariaDB's
		return cast(strings.ToUpper(base)), isMadeOf("-.:0123456789abcdef")
	case "binary", "varbinary", "tinyblob", "blob", "mediumblob", "longblob":
		bytes, isBytes := v.([]byte)
		return "_binary x'" + hex.EncodeToString(bytes) + "'", isBytes
	}
	return "", false
}
