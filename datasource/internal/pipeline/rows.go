package pipeline

import (
	"database/sql/driver"
	"errors"
	"io"
	"slices"
	"strings"
)

// maxShared is the length of the longest value that shares an allocation with the other values of its row. Longer
// values are allocated separately, because a reference to any one value keeps the whole allocation alive.
const maxShared = 256

// rowTexts copies the values of one row out of a driver's buffer into strings. All short values share one allocation.
type rowTexts struct {
	// size is the total length of the row's short values.
	size   int
	shared strings.Builder
}

// reserve reserves space for a value. Call it for every value of the row before the first call of copy.
func (r *rowTexts) reserve(value []byte) {
	if len(value) <= maxShared {
		r.size += len(value)
	}
}

func (r *rowTexts) copy(value []byte) string {
	if len(value) > maxShared {
		return string(value)
	}
	start := r.shared.Len()
	r.shared.Grow(r.size - start)
	r.shared.Write(value)
	return r.shared.String()[start:]
}

// Texts copies one row of raw text columns into strings. NULL values stay nil.
func Texts(raw [][]byte) []any {
	var texts rowTexts
	for _, value := range raw {
		texts.reserve(value)
	}
	row := make([]any, len(raw))
	for i, value := range raw {
		if value != nil {
			row[i] = texts.copy(value)
		}
	}
	return row
}

// readTexts reads all rows of the current result set. It converts []byte values to
// strings, which the caller can keep without copying them again. s holds buffers
// that a connection reuses.
func (s *scratch) readTexts(rows driver.Rows) (all [][]any, err error) {
	width := len(rows.Columns())
	values := slices.Grow(s.row[:0], width)[:width]
	all = s.newResult()
	for {
		err := rows.Next(values)
		if errors.Is(err, io.EOF) {
			return all, nil
		}
		if err != nil {
			return nil, err
		}
		all = append(all, copyRow(values))
	}
}

// newResult returns an empty result with capacity for one row. Most results have a single row, so four results
// share one allocation.
func (s *scratch) newResult() [][]any {
	if len(s.rows) == 0 {
		s.rows = make([][]any, 4)
	}
	room := s.rows[:0:1]
	s.rows = s.rows[1:]
	return room
}

// copyRow copies a row out of the driver's buffer, and converts its []byte values to strings.
func copyRow(values []driver.Value) []any {
	var texts rowTexts
	for _, value := range values {
		b, _ := value.([]byte)
		texts.reserve(b)
	}
	row := make([]any, len(values))
	for i, value := range values {
		row[i] = value
		if b, ok := value.([]byte); ok {
			row[i] = texts.copy(b)
		}
	}
	return row
}
