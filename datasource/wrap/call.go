package wrap

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"fmt"
	"io"
	"slices"
)

// The functions below call a driver as database/sql would. They use the newest interface that the driver implements,
// and fall back to the legacy ones.

// ExecText executes query directly on the connection. It returns driver.ErrSkip if the driver needs the query to be
// prepared first.
func ExecText(ctx context.Context, c driver.Conn, query string, args []driver.NamedValue) (driver.Result, error) {
	if e, ok := c.(driver.ExecerContext); ok {
		return e.ExecContext(ctx, query, args)
	}
	//lint:ignore SA1019 old drivers have nothing else
	e, ok := c.(driver.Execer)
	if !ok {
		return nil, driver.ErrSkip
	}
	values, err := legacyArgs(ctx, args)
	if err != nil {
		return nil, err
	}
	return e.Exec(query, values)
}

// QueryText runs query directly on the connection and returns its rows. It returns driver.ErrSkip if the driver needs
// the query to be prepared first.
func QueryText(ctx context.Context, c driver.Conn, query string, args []driver.NamedValue) (driver.Rows, error) {
	if q, ok := c.(driver.QueryerContext); ok {
		return q.QueryContext(ctx, query, args)
	}
	//lint:ignore SA1019 old drivers have nothing else
	q, ok := c.(driver.Queryer)
	if !ok {
		return nil, driver.ErrSkip
	}
	values, err := legacyArgs(ctx, args)
	if err != nil {
		return nil, err
	}
	return q.Query(query, values)
}

// Prepare prepares a statement.
func Prepare(ctx context.Context, c driver.Conn, query string) (driver.Stmt, error) {
	if p, ok := c.(driver.ConnPrepareContext); ok {
		return p.PrepareContext(ctx, query)
	}
	s, err := c.Prepare(query)
	if err == nil && ctx.Err() != nil {
		return nil, Also(ctx.Err(), s.Close())
	}
	return s, err
}

// ExecStmt executes a prepared statement.
func ExecStmt(ctx context.Context, s driver.Stmt, args []driver.NamedValue) (driver.Result, error) {
	if e, ok := s.(driver.StmtExecContext); ok {
		return e.ExecContext(ctx, args)
	}
	values, err := legacyArgs(ctx, args)
	if err != nil {
		return nil, err
	}
	//lint:ignore SA1019 old drivers have nothing else
	return s.Exec(values)
}

// QueryStmt runs a prepared query and returns its rows.
func QueryStmt(ctx context.Context, s driver.Stmt, args []driver.NamedValue) (driver.Rows, error) {
	if q, ok := s.(driver.StmtQueryContext); ok {
		return q.QueryContext(ctx, args)
	}
	values, err := legacyArgs(ctx, args)
	if err != nil {
		return nil, err
	}
	//lint:ignore SA1019 old drivers have nothing else
	return s.Query(values)
}

// Begin begins a transaction.
func Begin(ctx context.Context, c driver.Conn, opts driver.TxOptions) (driver.Tx, error) {
	if b, ok := c.(driver.ConnBeginTx); ok {
		return b.BeginTx(ctx, opts)
	}
	switch {
	case opts.Isolation != 0:
		return nil, errors.New("sql: driver does not support non-default isolation level")
	case opts.ReadOnly:
		return nil, errors.New("sql: driver does not support read-only transactions")
	case ctx.Err() != nil:
		return nil, ctx.Err()
	}
	//lint:ignore SA1019 old drivers have nothing else
	return c.Begin()
}

// legacyArgs converts args for the legacy driver methods, which take neither a context nor named arguments. It fails if an
// argument has a name or if ctx is done.
func legacyArgs(ctx context.Context, args []driver.NamedValue) ([]driver.Value, error) {
	values := make([]driver.Value, len(args))
	for i, arg := range args {
		if arg.Name != "" {
			return nil, errors.New("sql: driver does not support the use of Named Parameters")
		}
		values[i] = arg.Value
	}
	return values, ctx.Err()
}

// Bind converts the arguments of a wrapper's internal statement to driver values. It uses the connection's
// NamedValueChecker if there is one, and falls back to the default converter.
func Bind(c driver.Conn, args []any) ([]driver.NamedValue, error) {
	return BindInto(make([]driver.NamedValue, len(args)), c, args)
}

// BindInto is like [Bind], but stores the result in buffer if buffer is large enough.
func BindInto(buffer []driver.NamedValue, c driver.Conn, args []any) ([]driver.NamedValue, error) {
	named := slices.Grow(buffer[:0], len(args))[:len(args)]
	checker, checks := c.(driver.NamedValueChecker)
	for i, arg := range args {
		named[i] = driver.NamedValue{Ordinal: i + 1, Value: arg}
		err := driver.ErrSkip
		if checks {
			err = checker.CheckNamedValue(&named[i])
		}
		if errors.Is(err, driver.ErrSkip) {
			named[i].Value, err = driver.DefaultParameterConverter.ConvertValue(arg)
		}
		if err != nil {
			return nil, fmt.Errorf("argument %d: %w", i+1, err)
		}
	}
	return named, nil
}

// ReadAll reads all remaining rows into memory and closes rows.
func ReadAll(rows driver.Rows) (all [][]any, err error) {
	defer func() { err = Also(err, rows.Close()) }()
	width := len(rows.Columns())
	values := make([]driver.Value, width)
	for {
		err := rows.Next(values)
		if errors.Is(err, io.EOF) {
			return all, nil
		}
		if err != nil {
			return nil, err
		}
		row := make([]any, width)
		for i, v := range values {
			if b, ok := v.([]byte); ok {
				v = append([]byte{}, b...) // the driver may reuse its buffer
			}
			row[i] = v
		}
		all = append(all, row)
	}
}

// Ordinals converts the positional arguments of a legacy driver method to NamedValues, numbered from 1.
func Ordinals(args []driver.Value) []driver.NamedValue {
	named := make([]driver.NamedValue, len(args))
	for i, v := range args {
		named[i] = driver.NamedValue{Ordinal: i + 1, Value: v}
	}
	return named
}

// ScanAll reads all remaining rows of a database/sql result into memory and closes rows.
func ScanAll(rows *sql.Rows) ([][]any, error) {
	defer rows.Close()
	columns, err := rows.Columns()
	if err != nil {
		return nil, err
	}
	var all [][]any
	for rows.Next() {
		row := make([]any, len(columns))
		into := make([]any, len(columns))
		for i := range row {
			into[i] = &row[i]
		}
		if err := rows.Scan(into...); err != nil {
			return nil, err
		}
		all = append(all, row)
	}
	return all, rows.Err()
}

// QueryAll runs a query on c, and returns all its rows. It prepares the query if the driver cannot run it directly.
func QueryAll(ctx context.Context, c driver.Conn, text string, values []any) ([][]any, error) {
	args, err := Bind(c, values)
	if err != nil {
		return nil, err
	}
	rows, err := QueryText(ctx, c, text, args)
	if !errors.Is(err, driver.ErrSkip) {
		if err != nil {
			return nil, err
		}
		return ReadAll(rows)
	}
	stmt, err := Prepare(ctx, c, text)
	if err != nil {
		return nil, err
	}
	rows, err = QueryStmt(ctx, stmt, args)
	if err != nil {
		return nil, Also(err, stmt.Close())
	}
	all, err := ReadAll(rows)
	return all, Also(err, stmt.Close())
}
