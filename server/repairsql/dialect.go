package repairsql

import (
	"fmt"
	"regexp"
	"strings"
	"unicode"

	"github.com/qiao-tx/qiao/internal/rowdiff"
)

// This file holds the database-specific SQL of the scripts with which an operator
// repairs AT transactions by hand.
//
// An undo script reverses each lost global transaction in one local transaction.
// When a statement does not find its row as expected, the script inserts a note
// about this obstacle into the temporary table qiao_undo. The local transaction must
// then roll back, even if the operator's SQL client ignores errors. Each dialect
// achieves that in its own way.

// dialect holds the SQL syntax that differs between the supported databases.
type dialect struct {
	// setup sets the session variables on which literals and comparisons depend. begin starts a local transaction.
	setup, begin string
	// quote is the character that encloses an identifier.
	quote string
	// escaped returns a literal for a text that contains backslashes or unprintable characters.
	escaped func(text string) string
	// bytesFormat is the format of a binary literal.
	bytesFormat string
	// quotesNumbers means that numbers are quoted too, so that the database converts them to their column's type.
	quotesNumbers bool
	// exact maps a value's type to the format of an exact comparison between a column and a literal. It covers the
	// types for which = would ignore a difference, such as letter case, or is not defined.
	exact map[string]string
	// ifChanged is the format that combines two statements, so that the second takes effect only if the first changed a
	// row. The second statement must end in WHERE, AND or NOT, because the format appends a condition to it.
	ifChanged string
	// The next three clauses are empty in a dialect that does not need them. fromDual completes a SELECT that has no
	// table. overriding lets an INSERT set an identity column. forUpdate locks the selected rows.
	fromDual, overriding, forUpdate string
	undo                            undoSyntax
}

// undoSyntax holds the dialect-specific statements of an undo script.
type undoSyntax struct {
	// setup creates the table qiao_undo, and finish drops it.
	setup, finish string
	// begin starts a local transaction. end commits it if qiao_undo has no note of an obstacle. Otherwise end shows the
	// obstacle and rolls back.
	begin, end string
	// deleteOne is the format of a DELETE that removes at most one row. Its arguments are the table and a WHERE clause.
	deleteOne string
}

// Statements for the table qiao_undo. PostgreSQL and SQLite use createNotes. Their
// transactions end by setting the column stop in all notes. If there is a note, that
// violates the constraint and aborts the transaction. If there is none, nothing
// happens.
const (
	createNotes = "CREATE TEMPORARY TABLE IF NOT EXISTS qiao_undo (xid TEXT, obstacle TEXT, " +
		"stop INT CONSTRAINT the_transaction_is_not_undone CHECK (stop IS NULL));\n"
	showNotes = "SELECT xid, obstacle FROM qiao_undo WHERE xid IS NOT NULL;\n"
	dropNotes = "DROP TABLE qiao_undo;\n"
)

// mysqlUndo chooses between commit and rollback with a prepared statement, because in MySQL most errors leave the
// transaction open.
//
// Some errors, such as a deadlock, do roll the transaction back, and later statements then run in a new transaction. To
// detect that, begin inserts a marker row without an XID, and end commits only if
// the marker is still there and is the only row. Otherwise the prepared statement is
// DO 0, which does nothing, and the final ROLLBACK takes effect.
var mysqlUndo = undoSyntax{
	setup: "CREATE TEMPORARY TABLE IF NOT EXISTS qiao_undo (id INT AUTO_INCREMENT PRIMARY KEY, xid TEXT, obstacle TEXT) ENGINE = InnoDB;\n" +
		"SET autocommit = 0;\n",
	begin: "INSERT INTO qiao_undo () VALUES ();\n",
	end: showNotes + "SET @qiao_end = (SELECT IF(COUNT(*) = 1 AND COUNT(xid) = 0, 'COMMIT', 'DO 0') FROM qiao_undo);\n" +
		"DELETE FROM qiao_undo WHERE id > 0;\nPREPARE qiao_end FROM @qiao_end;\nEXECUTE qiao_end;\nROLLBACK;\n",
	finish:    "SET autocommit = 1;\n" + dropNotes,
	deleteOne: "DELETE FROM %s%s LIMIT 1",
}

var postgresUndo = undoSyntax{
	setup: createNotes, finish: dropNotes,
	begin: "BEGIN;\nSET CONSTRAINTS ALL DEFERRED;\n", end: "UPDATE qiao_undo SET stop = 1;\nCOMMIT;\n",
	deleteOne: "DELETE FROM %[1]s WHERE (tableoid, ctid) = (SELECT tableoid, ctid FROM %[1]s%[2]s LIMIT 1)",
}

// sqliteUndo starts with a plain BEGIN, which cannot fail. After a failed BEGIN, the statements would commit one by
// one.
var sqliteUndo = undoSyntax{
	setup: "PRAGMA foreign_keys = ON;\n" + createNotes, finish: dropNotes,
	begin: "BEGIN;\nPRAGMA defer_foreign_keys = ON;\n", end: showNotes + "UPDATE OR ROLLBACK qiao_undo SET stop = 1;\nCOMMIT;\n",
	deleteOne: "DELETE FROM %[1]s WHERE _rowid_ = (SELECT _rowid_ FROM %[1]s%[2]s LIMIT 1)",
}

// postgresExact compares a column (argument 1) and a literal (argument 2) by their
// text forms. The CASE expression always yields the literal, but gives it the
// column's type.
const postgresExact = `CAST(%[1]s AS text) COLLATE "C" = CAST(CASE WHEN false THEN %[1]s ELSE %[2]s END AS text)`

var dialects = map[string]*dialect{
	"MySQL": {
		setup: "SET NAMES utf8mb4;\n" +
			"SET time_zone = '+00:00', sql_mode = 'STRICT_ALL_TABLES,NO_AUTO_VALUE_ON_ZERO,ALLOW_INVALID_DATES';\n",
		begin: "BEGIN", quote: "`", bytesFormat: "X'%s'", fromDual: " FROM DUAL", forUpdate: " FOR UPDATE",
		escaped: func(text string) string { return fmt.Sprintf("_utf8mb4 X'%x'", text) },
		// Adding 0e0 converts a FLOAT column to double precision.
		exact: map[string]string{
			rowdiff.Text: "CAST(CONVERT(%s USING utf8mb4) AS BINARY) = CAST(%s AS BINARY)", rowdiff.Float: "%s + 0e0 = %s",
		},
		ifChanged: "%s;\n%s ROW_COUNT() = 1",
		undo:      mysqlUndo,
	},
	"PostgreSQL": {
		setup: "SET client_encoding = 'UTF8';\nSET extra_float_digits = 3;\n",
		begin: "BEGIN", quote: `"`, bytesFormat: "decode('%s', 'hex')", quotesNumbers: true,
		overriding: " OVERRIDING SYSTEM VALUE", forUpdate: " FOR UPDATE",
		escaped:   func(text string) string { return "E" + quoteText(text, `\U%08x`) },
		exact:     map[string]string{rowdiff.Text: postgresExact},
		ifChanged: "WITH changed AS (%s RETURNING 1)\n%s EXISTS (SELECT 1 FROM changed)",
		undo:      postgresUndo,
	},
	"SQLite": {
		setup: "PRAGMA busy_timeout = 50000;\n",
		begin: "BEGIN IMMEDIATE", quote: "`", bytesFormat: "X'%s'",
		escaped:   func(text string) string { return "(" + quoteText(text, "' || char(%d) || '") + ")" },
		exact:     map[string]string{rowdiff.Text: "%s = %s COLLATE BINARY"},
		ifChanged: "%s;\n%s changes() = 1",
		undo:      sqliteUndo,
	},
}

// needsEscape reports whether r must be escaped, because session settings, a command-line client or a terminal may
// interpret it.
func needsEscape(r rune) bool { return r == '\\' || !unicode.IsPrint(r) }

// quoteText returns text in single quotes. Each character that needs escaping is written in the format escape.
func quoteText(text, escape string) string {
	var b strings.Builder
	for _, r := range strings.ReplaceAll(text, "'", "''") {
		if needsEscape(r) {
			fmt.Fprintf(&b, escape, r)
		} else {
			b.WriteRune(r)
		}
	}
	return "'" + b.String() + "'"
}

// textLiteral returns the SQL string literal for text.
func (d *dialect) textLiteral(text string) string {
	if strings.ContainsFunc(text, needsEscape) {
		return d.escaped(text)
	}
	return quoteText(text, "")
}

var (
	numberPattern = regexp.MustCompile(`^-?\d+(\.\d+)?([eE][-+]?\d{1,3})?$`)
	hexPattern    = regexp.MustCompile(`^([0-9a-f]{2})*$`)
)

// isNumber reports whether v is a number that is complete, and safe to write into SQL without quotes.
func isNumber(v rowdiff.ColumnValue) bool {
	return (v.Type == rowdiff.Number || v.Type == rowdiff.Float) && !v.Cut && numberPattern.MatchString(v.Text)
}

// quoter converts identifiers and values to SQL. They come from a service and are not trusted, so each is quoted or
// validated.
type quoter struct {
	*dialect
	// failed is set if a name, value or change could not be expressed exactly. All results must then be discarded.
	failed bool
}

// identifier returns the quoted name of a table, schema or column.
func (q *quoter) identifier(name string) string {
	q.failed = q.failed || name == "" || strings.ContainsFunc(name, needsEscape)
	return q.quote + strings.ReplaceAll(name, q.quote, q.quote+q.quote) + q.quote
}

// literal returns the SQL literal for v. It sets q.failed if v is truncated or cannot be written safely.
func (q *quoter) literal(v rowdiff.ColumnValue) string {
	if v.Cut {
		q.failed = true
		return ""
	}
	numericType := v.Type == rowdiff.Number || v.Type == rowdiff.Float
	switch {
	case v.Type == rowdiff.Null:
		return "NULL"
	case v.Type == rowdiff.Bytes && hexPattern.MatchString(v.Text):
		return fmt.Sprintf(q.bytesFormat, v.Text)
	case v.Type == rowdiff.Text, v.Type == rowdiff.Time, numericType && q.quotesNumbers:
		return q.textLiteral(v.Text)
	case isNumber(v) && v.Type == rowdiff.Float && !strings.ContainsAny(v.Text, "eE"):
		return v.Text + "e0" // The exponent makes it a floating-point literal.
	case isNumber(v):
		return v.Text
	}
	q.failed = true
	return ""
}

// equalsExactly returns the SQL condition that a column has exactly the value v.
func (q *quoter) equalsExactly(column string, v rowdiff.ColumnValue) string {
	name := q.identifier(column)
	literal := q.literal(v)
	if v.Type == rowdiff.Null {
		return name + " IS NULL"
	}
	if format, ok := q.exact[v.Type]; ok {
		return fmt.Sprintf(format, name, literal)
	}
	return name + " = " + literal
}
