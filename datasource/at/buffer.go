package at

import (
	"database/sql/driver"
	"io"

	"github.com/qiao-tx/qiao/datasource/internal/exec"
	"github.com/qiao-tx/qiao/datasource/wrap"
)

// bufferedRows implements exec.Rows for a result that has been read into memory.
type bufferedRows struct{ *wrap.KeptRows }

func (r bufferedRows) Append(more exec.Rows) { r.KeptRows.Append(more.(bufferedRows).KeptRows) }

// bufferResult reads rows into memory, within the limits of cmd. The last cmd.Extra columns were added by AT, so they go
// to result.Extra and are hidden from the application. A result without any columns has no Rows.
func (c *innerConn) bufferResult(rows driver.Rows, cmd exec.Command) (exec.Result, error) {
	bounded := &boundedRows{OwnedRows: wrap.OwnedRows{Rows: rows}, cmd: cmd}
	kept, extra, err := wrap.Keep(bounded, cmd.Extra)
	if err != nil {
		return exec.Result{}, err
	}
	result := exec.Result{Extra: extra, Width: len(kept.Columns())}
	if result.Width+cmd.Extra > 0 {
		result.Rows = bufferedRows{kept}
	}
	if bounded.paused {
		tail := newTail(rows, result.Width)
		kept.ContinueWith(tail)
		result.Tail = tail
		c.tail = tail
	}
	return result, nil
}

// newTail streams the first width columns of the remaining rows.
func newTail(rows driver.Rows, width int) *exec.RowTail[[]driver.Value] {
	values := make([]driver.Value, len(rows.Columns()))
	read := func() ([]driver.Value, error) {
		if err := rows.Next(values); err != nil {
			return nil, err
		}
		row := make([]driver.Value, width)
		for i, v := range values[:width] {
			if b, ok := v.([]byte); ok {
				v = append([]byte{}, b...) // Another statement may reuse the driver's buffer before the row is scanned.
			}
			row[i] = v
		}
		return row, nil
	}
	return &exec.RowTail[[]driver.Value]{Read: read, Release: rows.Close}
}

// bufferTail frees the connection if a result is streaming, so that the application can run a statement while it iterates.
func (c *innerConn) bufferTail() {
	if c.tail != nil {
		c.tail.Buffer()
		c.tail = nil
	}
}

// boundedRows applies the MaxRows and StreamAfter of an exec.Command. Where streaming begins, it pauses: it reports the end
// of the result, but leaves the driver's rows open.
type boundedRows struct {
	wrap.OwnedRows
	cmd          exec.Command
	count, bytes int
	paused       bool
}

func (r *boundedRows) Next(dest []driver.Value) error {
	if r.paused {
		return io.EOF
	}
	if err := r.Rows.Next(dest); err != nil {
		return err
	}
	r.count++
	for _, value := range dest {
		switch v := value.(type) {
		case []byte:
			r.bytes += len(v)
		case string:
			r.bytes += len(v)
		}
	}
	r.paused = r.cmd.Streams(r.count, len(dest), r.bytes)
	if r.cmd.MaxRows > 0 && r.count > r.cmd.MaxRows {
		return exec.ErrTooManyRows
	}
	return nil
}

func (r *boundedRows) HasNextResultSet() bool { return !r.paused && r.OwnedRows.HasNextResultSet() }

func (r *boundedRows) Close() error {
	if r.paused {
		return nil
	}
	return r.Rows.Close()
}
