// Package pipeline sends several SQL statements in one network round trip, on the drivers that allow it.
//
// AT adds statements of its own around each statement of the application: BEGIN, schema checks, queries for row images,
// and the undo record. Sending them together removes most of the added latency. AT's rollback and XA use the package
// too.
//
// Start with [Pipeline] and [Of]. On PostgreSQL, [Pgx] uses the batches of pgx. The MySQL driver has no pipelining, so
// connections from [NewMySQL] join statements into one multi-statement text. Most of the package deals with the
// consequences of that: binding arguments (mysql_binder.go), caching prepared statements (mysql_prepared_cache.go,
// mysql_quota.go) and preventing SQL injection (mysql_guard.go).
package pipeline

import (
	"context"
	"errors"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/qiao-tx/qiao/datasource/internal/dialect"
)

// Pipeline is a database connection that can send several statements in one round trip. If a statement fails, the
// server skips the statements after it.
type Pipeline interface {
	// Accepts reports whether a statement can be passed to Queries.
	Accepts(dialect.Statement) bool
	// Queries runs the queries in one round trip, and returns the rows of each. If begin is true, it sends BEGIN first.
	// Result columns must be of a text type, or be selected in the form that images use. The last element of queries
	// may be COMMIT.
	Queries(ctx context.Context, begin bool, queries []dialect.Statement) ([][][]any, error)
	// CommitAfter sends the statement last and COMMIT in one round trip. If err is not nil, the server has certainly
	// not committed. If err is errors.ErrUnsupported, nothing was sent. commitErr is the error of COMMIT, or any error
	// after which the outcome is unknown.
	CommitAfter(ctx context.Context, last dialect.Statement) (err, commitErr error)
	// End sends COMMIT or ROLLBACK.
	End(ctx context.Context, statement string) error
}

// Of returns the Pipeline of a driver's connection, or nil if it has none. A connection inside a third-party wrapper
// has none, because the wrapper expects to see each statement.
func Of(conn any) Pipeline {
	switch c := conn.(type) {
	case Pipeline:
		return c
	case interface{ Conn() *pgx.Conn }:
		return Pgx{c.Conn()}
	}
	return nil
}

// OneByOne wraps a Pipeline to turn pipelining off. It accepts no statements, and only begins and ends transactions.
type OneByOne struct{ Pipeline }

func (OneByOne) Accepts(dialect.Statement) bool { return false }

func (OneByOne) CommitAfter(context.Context, dialect.Statement) (err, commitErr error) {
	return errors.ErrUnsupported, nil
}

// Check verifies that multi-statement texts work on conn. Some proxies run only the first statement of a text, which
// would leave images empty or lose a COMMIT. Check returns nil if conn does not implement Pipeline.
//
// A successful Check also initializes the quota of prepared statements. Until then, the connections of the same
// connector do not cache the statements that their multi-statement texts prepare.
func Check(ctx context.Context, conn any) error {
	p, ok := conn.(Pipeline)
	if !ok {
		return nil
	}
	one := dialect.Statement{SQL: "SELECT 1"}
	answers, err := p.Queries(ctx, true /* begin */, []dialect.Statement{one, one})
	if err != nil {
		return err
	}
	if len(answers[1]) == 0 {
		return errTruncated
	}
	if c, ok := p.(interface{ countStatements(context.Context) }); ok {
		c.countStatements(ctx)
	}
	return p.End(ctx, "ROLLBACK")
}

var errTruncated = errors.New("only the first statement was run")

// IsSingle reports whether a text is certainly a single statement, however the server interprets its quotes. That is
// the case if it has no semicolon except at its end.
func IsSingle(query string) bool { return !strings.Contains(strings.TrimRight(query, "; \t\r\n"), ";") }
