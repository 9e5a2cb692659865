package wrap

import "database/sql/driver"

// Conn lists the interfaces that every wrapping connection implements, whether or not the wrapped connection does. This
// is safe because, where the driver lacks a method, the wrapper's method behaves as database/sql would without that
// method.
type Conn interface {
	driver.Conn
	driver.ConnBeginTx
	driver.ConnPrepareContext
	driver.Pinger
	driver.SessionResetter
	driver.Validator
	driver.NamedValueChecker
	Lender
}

// ConnAlike returns c with the same direct execution methods as the driver's connection, inner. The result has
// ExecContext only if inner can execute a query without preparing it, and likewise for QueryContext.
//
// The difference matters to database/sql. If a connection lacks these methods, database/sql prepares the query first
// and lets the prepared statement convert the arguments. The statement may accept arguments that the connection would
// reject.
func ConnAlike(c interface {
	Conn
	driver.ExecerContext
	driver.QueryerContext
}, inner driver.Conn) driver.Conn {
	_, executes := inner.(driver.ExecerContext)
	_, queries := inner.(driver.QueryerContext)
	if !executes {
		_, executes = inner.(driver.Execer) //lint:ignore SA1019 old drivers have nothing else
	}
	if !queries {
		_, queries = inner.(driver.Queryer) //lint:ignore SA1019 old drivers have nothing else
	}
	switch {
	case executes && queries:
		return c
	case executes:
		return struct {
			Conn
			driver.ExecerContext
		}{c, c}
	case queries:
		return struct {
			Conn
			driver.QueryerContext
		}{c, c}
	}
	return struct{ Conn }{c}
}

// Stmt lists the interfaces that every wrapping prepared statement implements.
type Stmt interface {
	driver.Stmt
	driver.StmtExecContext
	driver.StmtQueryContext
	driver.NamedValueChecker
}

// StmtAlike returns s, extended with [driver.ColumnConverter] if the driver's statement, inner, implements that
// interface.
func StmtAlike(s Stmt, inner driver.Stmt) driver.Stmt {
	//lint:ignore SA1019 old drivers have nothing else
	if c, ok := inner.(driver.ColumnConverter); ok {
		return convertingStmt{s, c.ColumnConverter}
	}
	return s
}

// convertingStmt is a Stmt that exposes the ColumnConverter method of the driver's statement.
type convertingStmt struct {
	Stmt
	converter func(int) driver.ValueConverter
}

func (s convertingStmt) ColumnConverter(index int) driver.ValueConverter { return s.converter(index) }
