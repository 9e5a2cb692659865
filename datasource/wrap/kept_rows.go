package wrap

import (
	"database/sql/driver"
	"errors"
	"io"
	"reflect"
	"slices"
	"strings"
)

// KeptRows are rows buffered in memory, so that the connection is free while the caller reads them.
type KeptRows struct {
	names []string
	types []columnType
	rows  [][]driver.Value
	next  int
	// laterSets holds the result sets that follow this one.
	laterSets []*KeptRows
	// rest supplies the rows after the buffered ones. It may be nil.
	rest RowSource
}

// RowSource supplies rows whose values stay valid. Next returns io.EOF after the last row.
type RowSource interface {
	Next() ([]driver.Value, error)
	Close() error
}

// ContinueWith makes r return the rows of rest after its own. Closing r closes rest.
func (r *KeptRows) ContinueWith(rest RowSource) { r.rest = rest }

// columnType holds the driver's metadata for a result column.
type columnType struct {
	scanType                 reflect.Type
	databaseType             string
	length, precision, scale int64
	nullable                 bool
	// These flags say whether the driver reported the length, the nullability, and the precision and scale.
	hasLength, hasNullable, hasPrecisionScale bool
}

// Decode stores a value that the driver returned as text in a destination for which database/sql has no conversion.
// databaseType is the type name of the column. A nil text means NULL.
type Decode func(databaseType string, text []byte, dest any) error

// Keep reads inner into memory and closes it.
//
// A wrapper may have appended columns to the application's query for its own use; hiddenColumns is their number. Keep
// hides these last columns of the first result set from the reader of kept, and returns their values in hiddenValues.
func Keep(inner driver.Rows, hiddenColumns int) (kept *KeptRows, hiddenValues [][]any, err error) {
	defer func() { err = Also(err, inner.Close()) }()
	kept, hiddenValues, err = bufferResultSet(inner, hiddenColumns)
	if err != nil {
		return nil, nil, err
	}
	sets, supportsSets := inner.(driver.RowsNextResultSet)
	for supportsSets && sets.HasNextResultSet() {
		err := sets.NextResultSet()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return nil, nil, err
		}
		next, _, err := bufferResultSet(inner, 0 /* hiddenColumns */)
		if err != nil {
			return nil, nil, err
		}
		kept.laterSets = append(kept.laterSets, next)
	}
	return kept, hiddenValues, nil
}

// Join concatenates the result sets of all into one KeptRows.
func Join(all []*KeptRows) *KeptRows {
	joined := &KeptRows{}
	for _, r := range all {
		joined.laterSets = append(joined.laterSets, r)
		joined.laterSets = append(joined.laterSets, r.laterSets...)
	}
	_ = joined.NextResultSet() // Move to the first set. This fails only if all is empty; joined then has no columns.
	return joined
}

// bufferResultSet buffers the current result set of inner. See Keep for hiddenColumns and hiddenValues.
func bufferResultSet(inner driver.Rows, hiddenColumns int) (kept *KeptRows, hiddenValues [][]any, err error) {
	described := &OwnedRows{Rows: inner} // OwnedRows supplies defaults for the column type methods that the driver lacks.
	names := inner.Columns()
	width := len(names) - hiddenColumns
	kept = &KeptRows{names: make([]string, width)}
	for i := range width {
		kept.names[i] = strings.Clone(names[i]) // the driver may reuse the slice and its bytes
		kept.types = append(kept.types, columnTypeOf(described, i))
	}
	// Values are allocated in blocks of many rows, so that buffering a long result costs little more than streaming it.
	const maxBlockRows = 256
	var blocks [][]driver.Value
	var free []driver.Value
	var copies byteArena
	count := 0
	for ; ; count++ {
		if len(free) == 0 {
			free = make([]driver.Value, min(count+2, maxBlockRows)*len(names)) // Blocks start small and grow with the result.
			blocks = append(blocks, free)
		}
		values := free[:len(names):len(names)]
		free = free[len(names):]
		err := inner.Next(values)
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return nil, nil, err
		}
		for i, v := range values {
			if b, ok := v.([]byte); ok {
				values[i] = copies.clone(b) // the driver may reuse its buffer
			}
		}
	}
	kept.rows, hiddenValues = splitRows(blocks, count, width, hiddenColumns)
	return kept, hiddenValues, nil
}

// byteArena copies many short values with few allocations.
type byteArena []byte

func (a *byteArena) clone(b []byte) []byte {
	const maxBlockBytes = 16 << 10
	if *a == nil || len(b) > cap(*a)-len(*a) {
		*a = make([]byte, 0, max(len(b), min(2*cap(*a), maxBlockBytes)))
	}
	*a = append(*a, b...)
	return slices.Clip((*a)[len(*a)-len(b):])
}

// splitRows cuts blocks of values into count rows. The first width values of each row go to visible, and the remaining
// hiddenColumns values go to hidden.
func splitRows(blocks [][]driver.Value, count, width, hiddenColumns int) (visible [][]driver.Value, hidden [][]any) {
	visible = slices.Grow(visible, count)
	hidden = slices.Grow(hidden, count)
	free := make([]any, count*hiddenColumns)
	for range count {
		values := blocks[0]
		row := free[:hiddenColumns:hiddenColumns]
		free = free[hiddenColumns:]
		for i := range row {
			row[i] = values[width+i]
		}
		visible = append(visible, values[:width:width])
		hidden = append(hidden, row)
		blocks[0] = values[width+hiddenColumns:]
		if len(blocks[0]) == 0 {
			blocks = blocks[1:]
		}
	}
	return visible, hidden
}

func columnTypeOf(r *OwnedRows, i int) (t columnType) {
	t.scanType = r.ColumnTypeScanType(i)
	t.databaseType = r.ColumnTypeDatabaseTypeName(i)
	t.length, t.hasLength = r.ColumnTypeLength(i)
	t.nullable, t.hasNullable = r.ColumnTypeNullable(i)
	t.precision, t.scale, t.hasPrecisionScale = r.ColumnTypePrecisionScale(i)
	return t
}

func (r *KeptRows) Columns() []string { return r.names }

func (r *KeptRows) Close() error {
	r.next = len(r.rows)
	if r.rest != nil {
		return r.rest.Close()
	}
	return nil
}

func (r *KeptRows) HasNextResultSet() bool { return len(r.laterSets) > 0 }

func (r *KeptRows) NextResultSet() error {
	if len(r.laterSets) == 0 {
		return io.EOF
	}
	more := r.laterSets[1:]
	*r = *r.laterSets[0]
	r.laterSets = more
	return nil
}

func (r *KeptRows) Next(dest []driver.Value) error {
	row, err := r.nextRow()
	copy(dest, row)
	return err
}

func (r *KeptRows) nextRow() ([]driver.Value, error) {
	switch {
	case r.next < len(r.rows):
		r.next++
		return r.rows[r.next-1], nil
	case r.rest != nil:
		return r.rest.Next()
	}
	return nil, io.EOF
}

// Append adds the rows of another result of the same query.
func (r *KeptRows) Append(more *KeptRows) { r.rows = append(r.rows, more.rows...) }

// Filter removes each row for which keep returns false. Rows are numbered from 0.
func (r *KeptRows) Filter(keep func(i int) bool) {
	var kept [][]driver.Value
	for i, row := range r.rows {
		if keep(i) {
			kept = append(kept, row)
		}
	}
	r.rows = kept
}

// Hide removes all columns from the result, but keeps the number of rows.
func (r *KeptRows) Hide() {
	r.names = nil
	r.types = nil
}

// Affected returns a driver.Result whose RowsAffected is the number of buffered rows.
func (r *KeptRows) Affected() driver.Result { return driver.RowsAffected(len(r.rows)) }

func (r *KeptRows) ColumnTypeScanType(i int) reflect.Type { return r.types[i].scanType }

func (r *KeptRows) ColumnTypeDatabaseTypeName(i int) string { return r.types[i].databaseType }

func (r *KeptRows) ColumnTypeLength(i int) (length int64, ok bool) {
	return r.types[i].length, r.types[i].hasLength
}

func (r *KeptRows) ColumnTypeNullable(i int) (nullable, ok bool) {
	return r.types[i].nullable, r.types[i].hasNullable
}

func (r *KeptRows) ColumnTypePrecisionScale(i int) (precision, scale int64, ok bool) {
	return r.types[i].precision, r.types[i].scale, r.types[i].hasPrecisionScale
}
