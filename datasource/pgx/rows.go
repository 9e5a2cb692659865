package qiaopgx

import (
	"cmp"
	"errors"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"
)

// connRows wraps the rows of a query, and notifies the Conn when they are closed, so that a connection that was
// acquired only for this query can be released.
type connRows struct {
	pgx.Rows
	conn *Conn
	// protected is set if the query went through AT's executor. The rows then hide the underlying connection.
	protected bool
}

func (r *connRows) Close() {
	if r.conn == nil {
		return
	}
	r.Rows.Close()
	r.conn.finish()
	r.conn = nil
}

func (r *connRows) Next() bool {
	more := r.Rows.Next()
	if !more {
		r.Close()
	}
	return more
}

func (r *connRows) Scan(dest ...any) error {
	if scanner := rowScanner(dest); scanner != nil && r.protected {
		// Pass the wrapper to the RowScanner, so that it cannot reach the underlying connection either.
		dest = []any{scanFunc(func() error { return scanner.ScanRow(r) })}
	}
	return r.closeOnError(r.Rows.Scan(dest...))
}

func (r *connRows) Values() ([]any, error) {
	values, err := r.Rows.Values()
	return values, r.closeOnError(err)
}

// closeOnError closes the rows if err is not nil. It returns err.
func (r *connRows) closeOnError(err error) error {
	if err != nil {
		r.Close()
	}
	return err
}

func (r *connRows) Conn() *pgx.Conn {
	if r.protected {
		return nil
	}
	return r.Rows.Conn()
}

// rowScanner returns the only destination of a Scan if it is a pgx.RowScanner, and nil otherwise.
func rowScanner(dest []any) (scanner pgx.RowScanner) {
	if len(dest) == 1 {
		scanner, _ = dest[0].(pgx.RowScanner)
	}
	return scanner
}

// scanFunc adapts a function to pgx.RowScanner.
type scanFunc func() error

func (f scanFunc) ScanRow(pgx.Rows) error { return f() }

// failedRows returns err both directly and through the Err method of the rows, because pgx allows callers to ignore the
// error of Query.
func failedRows(err error) (pgx.Rows, error) { return &bufferedRows{err: err, closed: true}, err }

// firstRow turns the results of Query into the result of QueryRow. It can ignore the error, because the rows report it
// too.
func firstRow(rows pgx.Rows, _ error) pgx.Row { return singleRow{rows} }

// singleRow implements pgx.Row. It scans the first of the rows, and then closes them.
type singleRow struct{ rows pgx.Rows }

func (r singleRow) Scan(dest ...any) error {
	defer r.rows.Close()
	for _, d := range dest {
		if _, borrows := d.(*pgtype.DriverBytes); borrows {
			return errors.New("pgtype.DriverBytes would outlive the row of QueryRow: use Query")
		}
	}
	if !r.rows.Next() {
		return cmp.Or(r.rows.Err(), pgx.ErrNoRows)
	}
	err := r.rows.Scan(dest...)
	r.rows.Close()
	return cmp.Or(err, r.rows.Err())
}
