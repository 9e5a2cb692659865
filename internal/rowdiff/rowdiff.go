// Package rowdiff describes the rows that prevent the rollback of an AT branch because another writer has changed them.
// It also encodes that report ([Differences]), so that the service can send it to the coordinator.
//
// Seata's protocol carries only a message string for a failure, so the report is appended as the message's last line;
// see [Message] and [Split]. In that form every codec, forwarding node and store preserves it, even in releases that do
// not understand it.
package rowdiff

import (
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"unicode"
	"unicode/utf16"

	"github.com/qiao-tx/qiao/internal/errdoc"
)

// Differences lists the rows of one branch that were changed outside global transactions.
type Differences struct {
	// ID is unique to the rollback attempt that found them.
	ID string `json:"id"`
	// Dialect is MySQL, PostgreSQL or SQLite.
	Dialect string       `json:"dialect"`
	Rows    []ChangedRow `json:"rows"`
	// More means that further rows differ. The next attempt reports them once these are repaired.
	More bool `json:"more,omitempty"`
	// Undone means that the rollback stopped because the rows already have the values from before the branch's
	// statement.
	Undone bool `json:"undone,omitempty"`
}

// ChangedRow describes a row that differs from the state in which the branch left it.
type ChangedRow struct {
	Schema string      `json:"schema,omitempty"`
	Table  string      `json:"table"`
	Key    []KeyColumn `json:"key"`
	// Change is the kind of the other writer's change: Updated, Deleted or Inserted.
	Change string `json:"change"`
	// Created means that the row did not exist before the branch.
	Created bool `json:"created,omitempty"`
	// Columns lists the columns that differ, excluding the key.
	Columns []ChangedColumn `json:"columns,omitempty"`
	// Manual means that these values are not enough for a safe repair.
	Manual bool `json:"manual,omitempty"`
}

// Values of ChangedRow.Change.
const (
	Updated  = "updated"
	Deleted  = "deleted"
	Inserted = "inserted"
)

// KeyColumn is a part of a primary key.
type KeyColumn struct {
	Name  string      `json:"name"`
	Value ColumnValue `json:"value"`
}

// ChangedColumn holds a column's values before the branch, after the branch, and as the rollback found them. A value is
// the zero ColumnValue if the row did not exist at that time.
type ChangedColumn struct {
	Name   string      `json:"name"`
	Before ColumnValue `json:"before,omitzero"`
	After  ColumnValue `json:"after,omitzero"`
	Found  ColumnValue `json:"found,omitzero"`
}

// ColumnValue holds a value as text, so that numbers are not rounded in transit.
type ColumnValue struct {
	Type string `json:"type"`
	Text string `json:"text,omitempty"`
	// Cut means that Text is not the whole, exact value.
	Cut bool `json:"cut,omitempty"`
}

// Values of ColumnValue.Type.
const (
	Null   = "null"
	Number = "number" // an integer or a decimal
	Float  = "float"
	Text   = "text"
	Bytes  = "bytes" // in hexadecimal
	Time   = "time"  // a date or time of MySQL; a TIMESTAMP is in UTC
)

// MaxBytes bounds an encoded report. With the error's text it must fit into a message of 32 KiB.
const MaxBytes = 16_000

const reportMarker = "\nqiao-rows-v1 "

// Error is a rollback's error with the rows that caused it.
type Error struct {
	Err         error
	Differences Differences
}

func (e *Error) Error() string { return e.Err.Error() }
func (e *Error) Unwrap() error { return e.Err }

// Message returns the text of err for the coordinator, with the report if err has one.
func Message(err error) string {
	text := errdoc.Strip(err.Error())
	if e, ok := errors.AsType[*Error](err); ok {
		return Join(text, encode(e.Differences))
	}
	return text
}

// Size returns the number of bytes that the row adds to an encoded report.
func (r *ChangedRow) Size() int { return len(encode(r)) + len(",") }

// encode returns v as JSON with all non-ASCII characters escaped, because some stores replace such characters.
func encode(v any) string {
	text, _ := json.Marshal(v) // strings and booleans cannot fail
	var b strings.Builder
	for _, r := range string(text) {
		if r < unicode.MaxASCII {
			b.WriteRune(r)
			continue
		}
		for _, unit := range utf16.AppendRune(nil, r) {
			fmt.Fprintf(&b, `\u%04x`, unit)
		}
	}
	return b.String()
}

// Join appends an encoded report to text. It is the inverse of [Split].
func Join(text, report string) string {
	if report == "" {
		return text
	}
	return text + reportMarker + report
}

// Split separates a message into its human-readable text and the encoded report, which may be empty.
func Split(message string) (text, report string) {
	last := max(strings.LastIndexByte(message, '\n'), 0)
	if report, ok := strings.CutPrefix(message[last:], reportMarker); ok && len(report) <= MaxBytes {
		return message[:last], report
	}
	return message, ""
}

// Decode parses an encoded report. It returns nil if the report is truncated, invalid or has no rows.
func Decode(report string) *Differences {
	var d Differences
	if json.Unmarshal([]byte(report), &d) != nil || len(d.Rows) == 0 {
		return nil
	}
	return &d
}
