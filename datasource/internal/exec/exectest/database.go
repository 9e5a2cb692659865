package exectest

import (
	"context"
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/go-sql-driver/mysql"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/datasource/undo"
	"github.com/qiao-tx/qiao/internal/sleep"
)

// This file is the scripted database of a story, which is one test case. It prints
// each statement, and converts the reply in the test's script to a result. A reply
// is rows such as "5 10 | 6 NULL", or "affected 2 id 7", "error 1062 TEXT", or
// another transaction's undo record such as "undo stock 5 10 -> 5 7".

// databaseLatency and coordinatorLatency advance the virtual clock for each request. They differ, so that concurrent
// requests are always printed in the same order.
const (
	databaseLatency    = 2 * time.Millisecond
	coordinatorLatency = time.Millisecond
)

// elapse waits in virtual time.
func (s *story) elapse(d time.Duration) {
	_ = sleep.For(s.t.Context(), d) // fails only after the story has ended
}

// response is the scripted database's response to a statement. It implements sql.Result.
type response struct {
	rows         [][]any
	affected, id int64
}

func (r response) RowsAffected() (int64, error) { return r.affected, nil }
func (r response) LastInsertId() (int64, error) { return r.id, nil }

// send prints a statement that arrives on the named connection, and returns the script's response.
func (s *story) send(ctx context.Context, connection, query string, args []any) (r response, err error) {
	if strings.Contains(query, "pg_catalog.pg_operator") { // The stories have no functions behind operators.
		return r, nil
	}
	if isCatalogQuery(query) {
		r.rows, err = s.catalog.Query(ctx, query, args...)
		return r, err
	}
	s.elapse(databaseLatency)
	request := abbreviate(query)
	if connection != "side" && strings.HasPrefix(query, "INSERT INTO") && strings.Contains(query, "undo_log") {
		request = "INSERT INTO undo_log"
		defer s.printUndoRecord(args[3].([]byte)) // the column rollback_info
	} else if len(args) > 0 {
		request += " -- args: " + formatValues(args)
	}

	text := s.ask(connection, request)
	verb, rest, _ := strings.Cut(text, " ")
	switch verb {
	case "", "none":
	case "error":
		return r, s.databaseError(rest)
	case "affected":
		// Turn "2 id 7" into the numbers 2 and 7. The appended 0 is the ID if the
		// reply has none.
		numbers := parseValues(strings.Replace(rest, "id", "", 1) + " 0")
		r.affected = numbers[0].(int64)
		r.id = numbers[1].(int64)
	case "undo":
		r.rows = [][]any{s.undoRow(rest)}
		if strings.HasPrefix(query, "SELECT xid, branch_id") {
			r.rows[0] = append([]any{"other", int64(1)}, r.rows[0]...)
		}
	default:
		r.rows = s.parseRows(text)
	}
	return r, nil
}

// typesHash matches the comment by which a PostgreSQL query depends on the types of its columns.
var typesHash = regexp.MustCompile(`/\* \w{1,8} \*/ `)

// abbreviate puts a statement on one line, and shortens two parts that most of AT's own queries have.
func abbreviate(query string) string {
	query = typesHash.ReplaceAllString(query, "")
	query = strings.ReplaceAll(query, "LIMIT 9223372036854775807", "LIMIT ∞")
	return strings.Join(strings.Fields(query), " ")
}

// parseRows converts a reply to rows. Only SQLite returns numbers: the other databases return the text of an image.
func (s *story) parseRows(text string) (rows [][]any) {
	for part := range strings.SplitSeq(text, "|") {
		row := parseValues(part)
		for i, value := range row {
			if value != nil && s.catalog.real.ID() != schema.SQLite {
				row[i] = dialect.Text(value)
			}
		}
		if row != nil {
			rows = append(rows, row)
		}
	}
	return rows
}

// databaseError converts a code and a message to the error type of the story's driver.
func (s *story) databaseError(text string) error {
	code, message, _ := strings.Cut(text, " ")
	if s.catalog.real.ID() == schema.PostgreSQL {
		return &pgconn.PgError{Severity: "ERROR", Code: code, Message: message}
	}
	number, err := strconv.ParseUint(code, 10, 16)
	require.NoError(s.t, err)
	if s.catalog.real.ID() == schema.SQLite {
		return sqliteError{int(number), message}
	}
	return &mysql.MySQLError{Number: uint16(number), Message: message}
}

type sqliteError struct {
	code    int
	message string
}

func (e sqliteError) Error() string { return e.message }
func (e sqliteError) Code() int     { return e.code }

// printUndoRecord prints the entries of an encoded undo record. A rollback would undo the last entry first.
func (s *story) printUndoRecord(content []byte) {
	record, err := s.source.UndoLog.Codec().Decode(content)
	require.NoError(s.t, err)
	for _, e := range record.Entries {
		s.print("undo", fmt.Sprintf("%s: %s -> %s", e.Table, formatImage(e.Before), formatImage(e.After)))
	}
}

func formatImage(img image.Image) string {
	if len(img.Rows) == 0 {
		return "none"
	}
	var rows []string
	for _, row := range img.Rows {
		var fields []string
		for _, f := range row {
			fields = append(fields, f.Name+"="+formatValues([]any{f.Value}))
		}
		rows = append(rows, "("+strings.Join(fields, " ")+")")
	}
	return strings.Join(rows, " ")
}

// undoRow converts "TABLE BEFORE -> AFTER" to the context and the content of another transaction's undo record.
func (s *story) undoRow(text string) []any {
	d := s.source.Dialect
	name, change, _ := strings.Cut(text, " ")
	table, err := d.Tables().Table(s.t.Context(), s.catalog, "", name)
	require.NoError(s.t, err)
	decode := func(text string) image.Image {
		img := image.Image{Table: name}
		for _, values := range s.parseRows(text) {
			row, err := d.FromRow(table, table.Columns, values)
			require.NoError(s.t, err)
			img.Rows = append(img.Rows, row)
		}
		return img
	}
	beforeText, afterText, _ := strings.Cut(change, "->")
	before := decode(beforeText)
	after := decode(afterText)
	kind := sqlparse.Update
	if len(before.Rows) == 0 {
		kind = sqlparse.Insert
	} else if len(after.Rows) == 0 {
		kind = sqlparse.Delete
	}
	entry, err := undo.NewEntry(d.ID(), table, kind, before, after)
	require.NoError(s.t, err)
	record := undo.Record{XID: "other", BranchID: 1, Entries: []undo.Entry{entry}}
	content, err := s.source.UndoLog.Codec().Encode(record)
	require.NoError(s.t, err)
	return []any{record.Context().String(), content}
}
