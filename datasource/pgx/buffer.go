package qiaopgx

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/qiao-tx/qiao/datasource/internal/exec"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// bufferedRows implements pgx.Rows for a result that is held in memory. AT normally reads a whole result before the
// application sees it, because it needs the row images or must check global locks first.
//
// The values are kept as the server sent them. They are decoded later with the connection's type map, so the connection
// must stay acquired until the rows are closed.
type bufferedRows struct {
	types  *pgtype.Map
	fields []pgconn.FieldDescription
	tag    pgconn.CommandTag
	// current is the row that Next has moved to, and remaining holds the rows after it.
	current   [][]byte
	remaining [][][]byte
	// tail supplies the rows after remaining, if the result streams.
	tail   *exec.RowTail[[][]byte]
	err    error
	closed bool
}

// bufferResult reads rows into memory, within the limits of cmd. The last cmd.Extra columns were added by AT. They are
// returned in result.Extra, and hidden from the application.
func bufferResult(rows pgx.Rows, cmd exec.Command) (result exec.Result, err error) {
	defer func() {
		if result.Tail == nil {
			rows.Close()
		}
	}()
	fields := rows.FieldDescriptions()
	visible := max(len(fields)-cmd.Extra, 0) // a failed query has no fields
	b := &bufferedRows{fields: slices.Clone(fields[:visible])}
	size := 0
	for rows.Next() {
		if cmd.MaxRows > 0 && len(b.remaining) == cmd.MaxRows {
			return exec.Result{}, exec.ErrTooManyRows
		}
		extra, err := plainValues(rows, visible)
		if err != nil {
			return result, err
		}
		b.remaining = append(b.remaining, cloneRow(rows.RawValues()[:visible]))
		result.Extra = append(result.Extra, extra)
		for _, value := range rows.RawValues() {
			size += len(value)
		}
		if cmd.Streams(len(b.remaining), len(fields), size) {
			b.continueWith(rows)
			result.Tail = b.tail
			break
		}
	}
	b.tag = rows.CommandTag()
	result.Rows = b
	result.Width = visible
	return result, rows.Err()
}

func cloneRow(values [][]byte) [][]byte {
	row := make([][]byte, len(values))
	for i, v := range values {
		row[i] = bytes.Clone(v)
	}
	return row
}

// continueWith makes b stream the rest of rows.
func (b *bufferedRows) continueWith(rows pgx.Rows) {
	b.tail = &exec.RowTail[[][]byte]{
		Read: func() ([][]byte, error) {
			if !rows.Next() {
				return nil, io.EOF // Release reports any error.
			}
			return cloneRow(rows.RawValues()[:len(b.fields)]), nil
		},
		Release: func() error {
			rows.Close()
			b.tag = rows.CommandTag()
			return rows.Err()
		},
	}
}

// plainValues decodes the columns of the current row, starting at index first, to the basic types of database/sql. It
// is used for the columns that AT reads for itself.
func plainValues(rows pgx.Rows, first int) (values []any, err error) {
	fields := rows.FieldDescriptions()[first:]
	types := rows.TypeMap()
	values = make([]any, len(fields))
	for i, raw := range rows.RawValues()[first:] {
		if raw == nil {
			continue
		}
		switch oid := fields[i].DataTypeOID; oid {
		case pgtype.BoolOID, pgtype.ByteaOID, pgtype.Int2OID, pgtype.Int4OID, pgtype.Int8OID, pgtype.OIDOID:
			t, _ := types.TypeForOID(oid)
			values[i], err = t.Codec.DecodeDatabaseSQLValue(types, oid, fields[i].Format, raw)
			if err != nil {
				return nil, err
			}
		default:
			values[i] = string(raw)
		}
	}
	return values, nil
}

// rowsOf converts a result of the executor to the pgx.Rows that the application gets.
func (c *Conn) rowsOf(result exec.Result) pgx.Rows {
	if stream, ok := result.Stream.(pgx.Rows); ok {
		return stream
	}
	rows, ok := result.Rows.(*bufferedRows)
	if !ok {
		rows = &bufferedRows{}
	}
	rows.types = c.checkout.conn.TypeMap()
	rows.tag = commandTag(result)
	return rows
}

// writeTags maps each kind of write to the start of its PostgreSQL command tag. The row count follows.
var writeTags = map[sqlparse.Kind]string{sqlparse.Insert: "INSERT 0", sqlparse.Update: "UPDATE", sqlparse.Delete: "DELETE"}

// commandTag returns the command tag, such as "UPDATE 3", that the statement would have had if AT had not rewritten it.
func commandTag(result exec.Result) pgconn.CommandTag {
	if serverSummary, ok := result.Summary.(summary); ok {
		return serverSummary.tag
	}
	verb := writeTags[result.Statement.Kind]
	// AT runs some statements, such as MERGE or a WITH clause that writes, wrapped
	// in a larger query. The tag then comes from the main statement, which is the
	// last of the wrapped queries.
	if wrapped := result.Statement.Wrapped; wrapped != nil {
		switch main := wrapped.Queries[len(wrapped.Queries)-1]; {
		case main.Merges:
			verb = "MERGE"
		case main.Changes == nil:
			verb = "SELECT"
		default:
			verb = writeTags[main.Changes[0].Kind]
		}
	}
	// A statement that is neither a write nor a SELECT keeps the server's tag.
	if rows, ok := result.Rows.(*bufferedRows); ok && verb == "" && !rows.tag.Select() {
		return rows.tag
	}
	n, _ := result.RowsAffected() // the executor's own count cannot fail
	return pgconn.NewCommandTag(fmt.Sprint(cmp.Or(verb, "SELECT"), " ", n))
}

func (b *bufferedRows) Append(more exec.Rows) {
	b.remaining = append(b.remaining, more.(*bufferedRows).remaining...)
}

func (b *bufferedRows) Filter(keep func(int) bool) {
	kept := b.remaining[:0]
	for i, row := range b.remaining {
		if keep(i) {
			kept = append(kept, row)
		}
	}
	b.remaining = kept
}

func (b *bufferedRows) Close() {
	b.closed = true
	b.current = nil
	b.remaining = nil
	if b.tail != nil {
		b.err = cmp.Or(b.err, b.tail.Close())
	}
}

func (b *bufferedRows) Err() error                                   { return b.err }
func (b *bufferedRows) CommandTag() pgconn.CommandTag                { return b.tag }
func (b *bufferedRows) FieldDescriptions() []pgconn.FieldDescription { return b.fields }
func (b *bufferedRows) RawValues() [][]byte                          { return b.current }
func (b *bufferedRows) TypeMap() *pgtype.Map                         { return b.types }
func (b *bufferedRows) Conn() *pgx.Conn                              { return nil }

func (b *bufferedRows) Next() bool {
	if len(b.remaining) == 0 && b.tail != nil {
		if row, err := b.tail.Next(); err == nil { // Close reports any error.
			b.current = row
			return true
		}
	}
	if len(b.remaining) == 0 {
		b.Close()
		return false
	}
	b.current = b.remaining[0]
	b.remaining = b.remaining[1:]
	return true
}

func (b *bufferedRows) Scan(dest ...any) error {
	if b.err != nil {
		return b.err
	}
	if scanner := rowScanner(dest); scanner != nil {
		return b.closeOnError(scanner.ScanRow(b))
	}
	return b.closeOnError(pgx.ScanRow(b.types, b.fields, b.current, dest...))
}

func (b *bufferedRows) Values() (values []any, err error) {
	if b.closed {
		return nil, errors.Join(errors.New("the rows are closed"), b.err)
	}
	values = make([]any, len(b.current))
	for i, raw := range b.current {
		switch t, known := b.types.TypeForOID(b.fields[i].DataTypeOID); {
		case raw == nil: // NULL
		case known:
			values[i], err = t.Codec.DecodeValue(b.types, t.OID, b.fields[i].Format, raw)
			if err != nil {
				return nil, b.closeOnError(err)
			}
		case b.fields[i].Format == pgx.TextFormatCode:
			values[i] = string(raw)
		default:
			values[i] = raw
		}
	}
	return values, nil
}

// closeOnError stores err and closes the rows, unless err is nil. It returns err.
func (b *bufferedRows) closeOnError(err error) error {
	if err != nil {
		b.err = err
		b.Close()
	}
	return err
}
