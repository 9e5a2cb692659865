package meta

import (
	"fmt"
	"strconv"
)

// catalogueRow converts the values of one row of a catalogue query. If a value is missing or has an unexpected type, the
// accessor returns a zero value and stores the first such error in err.
type catalogueRow struct {
	values []any
	err    error
}

// firstRow returns the first row of a result, or an empty catalogueRow if there are
// no rows.
func firstRow(rows [][]any) *catalogueRow {
	if len(rows) == 0 {
		return &catalogueRow{}
	}
	return &catalogueRow{values: rows[0]}
}

// text returns column i as a string. NULL becomes "".
func (r *catalogueRow) text(i int) string {
	if i >= len(r.values) {
		r.fail(i)
		return ""
	}
	switch v := r.values[i].(type) {
	case nil:
		return ""
	case string:
		return v
	case []byte:
		return string(v)
	case int64:
		return strconv.FormatInt(v, 10)
	case uint64:
		return strconv.FormatUint(v, 10)
	default:
		r.fail(i)
		return ""
	}
}

// number returns column i as an integer. Some protocols send integers as text.
func (r *catalogueRow) number(i int) int64 {
	n, err := strconv.ParseInt(r.text(i), 10, 64)
	if err != nil {
		r.fail(i)
	}
	return n
}

// fail stores the error for column i in r.err, unless an earlier error is already stored.
func (r *catalogueRow) fail(i int) {
	if r.err != nil {
		return
	}
	if i >= len(r.values) {
		r.err = fmt.Errorf("the catalogue's answer has %d columns, column %d is missing", len(r.values), i+1)
		return
	}
	r.err = fmt.Errorf("column %d of the catalogue's answer is a %T, which is not understood", i+1, r.values[i])
}
