package session

import (
	"cmp"
	"errors"
	"io"
)

// Tail represents the rows of a result that are still on the connection; see Command.StreamAfter.
type Tail interface {
	// Buffer reads the remaining rows into memory. The adapter must call it before any other use of the connection.
	Buffer()
	// Close discards the remaining rows.
	Close() error
	// OnEnd sets a function that runs as soon as the connection is free. It receives the query's error, which may be nil,
	// and returns the error that the application gets after the last row.
	OnEnd(func(error) error)
}

// RowTail implements Tail for an adapter's type of row.
type RowTail[Row any] struct {
	// Read returns a copy of the driver's next row, or io.EOF. Release closes the driver's rows.
	Read    func() (Row, error)
	Release func() error

	onEnd    func(error) error
	buffered []Row
	ended    bool
	err      error
}

// Next returns the next row. After the last row, it returns io.EOF or the query's error.
func (t *RowTail[Row]) Next() (row Row, _ error) {
	if !t.ended {
		t.bufferRow()
	}
	if len(t.buffered) == 0 {
		return row, cmp.Or(t.err, io.EOF)
	}
	row = t.buffered[0]
	t.buffered = t.buffered[1:]
	return row, nil
}

func (t *RowTail[Row]) OnEnd(f func(error) error) { t.onEnd = f }

func (t *RowTail[Row]) Buffer() {
	for !t.ended {
		t.bufferRow()
	}
}

func (t *RowTail[Row]) Close() error {
	t.buffered = nil
	if !t.ended {
		t.end(nil)
	}
	return t.err
}

func (t *RowTail[Row]) bufferRow() {
	switch row, err := t.Read(); {
	case err == nil:
		t.buffered = append(t.buffered, row)
	case errors.Is(err, io.EOF):
		t.end(nil)
	default:
		t.end(err)
	}
}

func (t *RowTail[Row]) end(err error) {
	t.ended = true
	t.err = cmp.Or(err, t.Release())
	if t.onEnd != nil {
		t.err = t.onEnd(t.err)
	}
	// The adapter keeps t until its next statement, and these functions refer to the whole result.
	t.Read = nil
	t.Release = nil
	t.onEnd = nil
}

// Close frees the connection of a result with a Tail. Call it for a result that the application will not get.
func (r Result) Close() error {
	if r.Tail == nil {
		return nil
	}
	return r.Tail.Close()
}
