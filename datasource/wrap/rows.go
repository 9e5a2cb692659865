package wrap

import (
	"database/sql/driver"
	"errors"
	"io"
	"reflect"
)

// OwnedRows wraps a driver's rows with hooks that run when the rows are closed or fail. If the driver's rows lack an
// optional method, OwnedRows returns the default that database/sql would assume.
type OwnedRows struct {
	driver.Rows
	// Release, if set, is called once when the rows are closed. It receives the error from closing the driver's rows.
	Release func(error) error
	// onError, if set, is called with each error that occurs while the rows are read.
	onError func(error)
}

// Watched wraps rows so that onError is called with each error that occurs while they are read.
func Watched(rows driver.Rows, onError func(error)) driver.Rows {
	return scanning(&OwnedRows{Rows: rows, onError: onError})
}

func (r *OwnedRows) Next(dest []driver.Value) error { return r.reportError(r.Rows.Next(dest)) }

// reportError passes err to the onError hook, unless it is nil or io.EOF, and returns it.
func (r *OwnedRows) reportError(err error) error {
	if err != nil && !errors.Is(err, io.EOF) && r.onError != nil {
		r.onError(err)
	}
	return err
}

// Owned wraps rows so that release is called when they are closed, for example to close the statement or end the
// transaction that they came from. release receives the error from closing the driver's rows.
func Owned(rows driver.Rows, release func(error) error) driver.Rows {
	return scanning(&OwnedRows{Rows: rows, Release: release})
}

func (r *OwnedRows) Close() error {
	err := r.reportError(r.Rows.Close())
	if r.Release == nil {
		return err
	}
	release := r.Release
	r.Release = nil
	return Also(err, release(err))
}

func (r *OwnedRows) HasNextResultSet() bool {
	n, ok := r.Rows.(driver.RowsNextResultSet)
	return ok && n.HasNextResultSet()
}

func (r *OwnedRows) NextResultSet() error {
	if n, ok := r.Rows.(driver.RowsNextResultSet); ok {
		return r.reportError(n.NextResultSet())
	}
	return io.EOF
}

func (r *OwnedRows) ColumnTypeScanType(index int) reflect.Type {
	if c, ok := r.Rows.(driver.RowsColumnTypeScanType); ok {
		return c.ColumnTypeScanType(index)
	}
	return reflect.TypeFor[any]()
}

func (r *OwnedRows) ColumnTypeDatabaseTypeName(index int) string {
	if c, ok := r.Rows.(driver.RowsColumnTypeDatabaseTypeName); ok {
		return c.ColumnTypeDatabaseTypeName(index)
	}
	return ""
}

func (r *OwnedRows) ColumnTypeLength(index int) (length int64, ok bool) {
	if c, has := r.Rows.(driver.RowsColumnTypeLength); has {
		return c.ColumnTypeLength(index)
	}
	return 0, false
}

func (r *OwnedRows) ColumnTypeNullable(index int) (nullable, ok bool) {
	if c, has := r.Rows.(driver.RowsColumnTypeNullable); has {
		return c.ColumnTypeNullable(index)
	}
	return false, false
}

func (r *OwnedRows) ColumnTypePrecisionScale(index int) (precision, scale int64, ok bool) {
	if c, has := r.Rows.(driver.RowsColumnTypePrecisionScale); has {
		return c.ColumnTypePrecisionScale(index)
	}
	return 0, 0, false
}
