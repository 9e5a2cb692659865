package pipeline

import (
	"database/sql/driver"
	"errors"
	"io"
	"slices"
	"strings"
)

// maxShared bounds the values that share their memory with the rest of their row. Any of them keeps all alive.
const maxShared = 256

// rowTexts copies the values of one row out of a driver's buffer, with one allocation for all short ones.
type rowTexts struct {
	size   int
	shared strings.Builder
}

// expect must see all values before copy does.
func (r *rowTexts) expect(value []byte) {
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

// Texts copies the raw values of text columns.
func Texts(raw [][]byte) []any {
	var texts rowTexts
	for _, value := range raw {
		texts.expect(value)
	}
	row := make([]any, len(raw))
	for i, value := range raw {
		if value != nil {
			row[i] = texts.copy(value)
		}
	}
	return row
}

// readTexts is a rowReader that turns bytes into strings, which an image can keep without another copy.
func (s *scratch) readTexts(rows driver.Rows) (all [][]any, err error) {
	width := len(rows.Columns())
	values := slices.Grow(s.row[:0], width)[:width]
	all = s.takeRoomForRow()
	for {
		switch err := rows.Next(values); {
		case errors.Is(err, io.EOF):
			return all, nil
		case err != nil:
			return nil, err
		}
		all = append(all, withTexts(values))
	}
}

// takeRoomForRow returns an empty result. Most have one row, and these share an allocation.
func (s *scratch) takeRoomForRow() [][]any {
	if len(s.rows) == 0 {
		s.rows = make([][]any, 4)
	}
	room := s.rows[:0:1]
	s.rows = s.rows[1:]
	return room
}

func withTexts(values []driver.Value) []any {
	var texts rowTexts
	for _, value := range values {
		b, _ := value.([]byte)
		texts.expect(b)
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
