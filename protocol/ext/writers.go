package ext

import (
	"strconv"
	"strings"
	"time"
)

// WriterQuery is the part of a CheckRead that asks which branches may have left undecided changes in a statement's
// tables. The caller then reads their undo records. The response lists the open branches of other transactions, and
// those that have ended recently, in the order of their registration.
type WriterQuery struct {
	// The tables, as in a lock key but in any letter case. If there are none, the query is for all tables.
	Tables []string `json:"tables,omitempty"`
	// For some of the tables, columns that the statement does not use. A branch that has only updated these is omitted.
	Unused map[string][]string `json:"unused,omitempty"`
	// For some of the tables, a ValueFilter with a value of every row that matters. A branch that has only inserted other rows is omitted.
	Wanted map[string]ValueFilter `json:"wanted,omitempty"`
	// List the branches that have ended within this many microseconds.
	SinceMicros int64 `json:"sinceMicros,omitempty"`
	// Omit the transactions whose first branch on the tables was registered within this many microseconds. An older
	// snapshot cannot contain their changes.
	UntilMicros int64 `json:"untilMicros,omitempty"`
	// The `qiao-more-writers` of the previous response, to get the next page.
	After int64 `json:"after,omitempty"`
	// An XID. The response then has no list, and reports a conflict while that transaction has an open branch on the
	// tables. The wait takes part in the detection of deadlocks.
	Await string `json:"await,omitempty"`
	// The caller goes on without the rows that it was last refused, as with SKIP LOCKED. A rollback then names no conflict.
	Skips bool `json:"skips,omitempty"`
	// The caller is about to run a scan, and needs only the response's cursor, for TableRead's `scannedAt`.
	BeginsScan bool `json:"beginsScan,omitempty"`
}

// ValueFilter is a Bloom filter of the values in a table's integer columns.
type ValueFilter struct {
	// The sum of the lowest 32 bits of the XXH64 of each such column's name. Only filters with the same sum are comparable.
	Columns uint32 `json:"columns"`
	// Each value sets one bit, counted from the lowest. Its number is the XXH64 of the value's 8 bytes in little-endian order and the column's name, modulo 64.
	Values uint64 `json:"values"`
}

// Excludes reports whether the two filters certainly have no value in common.
func (f ValueFilter) Excludes(other ValueFilter) bool {
	return f.Columns != 0 && f.Columns == other.Columns && f.Values&other.Values == 0
}

// With returns the filter of the rows of both filters, or the zero value if they are not comparable.
func (f ValueFilter) With(other ValueFilter) ValueFilter {
	if f.Columns != other.Columns {
		return ValueFilter{}
	}
	return ValueFilter{f.Columns, f.Values | other.Values}
}

// appendText appends the two numbers in hexadecimal, or nothing for the zero value.
func (f ValueFilter) appendText(text []byte) []byte {
	if f.Columns == 0 {
		return text
	}
	text = strconv.AppendUint(text, uint64(f.Columns), 16)
	return strconv.AppendUint(append(text, '.'), f.Values, 16)
}

// parseValueFilter returns the zero value for a malformed text.
func parseValueFilter(text string) ValueFilter {
	columnsText, valuesText, found := strings.Cut(text, ".")
	if !found {
		return ValueFilter{}
	}
	columns, columnsErr := strconv.ParseUint(columnsText, 16, 32)
	values, valuesErr := strconv.ParseUint(valuesText, 16, 64)
	if columnsErr != nil || valuesErr != nil {
		return ValueFilter{}
	}
	return ValueFilter{uint32(columns), values}
}

// WriterState is the outcome of a branch's changes so far.
type WriterState byte

// The states of a Writer. A branch that is rolling back may or may not have restored its rows yet.
const (
	WriterOpen        WriterState = 'o'
	WriterRollingBack WriterState = 'r'
	WriterCommitted   WriterState = 'c'
	WriterUndone      WriterState = 'u'
)

// Ended reports whether the branch has released its rows.
func (s WriterState) Ended() bool { return s == WriterCommitted || s == WriterUndone }

// Writer is a branch that has changed rows.
type Writer struct {
	XID    string
	Branch int64
	State  WriterState
	// EndedAgo is the time since the branch has ended, or 0 if it has not.
	EndedAgo time.Duration
}

// MaxWriterBytes limits the encoded writers of one response, so that they fit into its head map.
const MaxWriterBytes = 24 << 10

// EncodedSize returns an upper bound of the bytes that w takes in a response.
func (w Writer) EncodedSize() int { return len(w.XID) + 40 }

// appendWriters encodes the value of `qiao-writers`.
func appendWriters(text []byte, writers []Writer) []byte {
	for _, w := range writers {
		text = strconv.AppendInt(append(text, byte(w.State)), w.Branch, 10)
		text = strconv.AppendInt(append(text, ' '), w.EndedAgo.Microseconds(), 10)
		text = append(append(append(text, ' '), w.XID...), '\n')
	}
	return text
}

// parseWriters decodes the value of `qiao-writers`. ok is false if it is malformed.
func parseWriters(text string) (writers []Writer, ok bool) {
	for line := range strings.Lines(text) {
		branchText, rest, _ := strings.Cut(line[1:], " ")
		agoText, xid, _ := strings.Cut(strings.TrimSuffix(rest, "\n"), " ")
		branch, branchErr := strconv.ParseInt(branchText, 10, 64)
		ago, agoErr := strconv.ParseInt(agoText, 10, 50)
		if branchErr != nil || agoErr != nil || xid == "" || !strings.Contains("orcu", line[:1]) {
			return nil, false
		}
		writers = append(writers, Writer{xid, branch, WriterState(line[0]), time.Duration(ago) * time.Microsecond})
	}
	return writers, true
}

// WholeTable is the key of a pseudo-row that stands for all rows of a table. A repeatable read lists it in its lock key
// if it cannot list its rows. Every commit of a change to the table counts as a change of that row.
const WholeTable = "~table"
