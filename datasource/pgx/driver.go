package qiaopgx

import (
	"context"
	"database/sql/driver"
	"errors"
	"slices"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/internal/exec"
	"github.com/qiao-tx/qiao/datasource/internal/pipeline"
	"github.com/qiao-tx/qiao/datasource/internal/sidepool"
)

// This file connects AT's executor to pgx. A checkout is one use of a pooled
// connection. Its conn is nil while it has returned the connection to the pool. Its
// fields mode, formats and preparedName hold the pgx options of the application's
// current call.

// Query runs one of AT's own queries, and returns all of its rows. Like the other exported methods in this file, it is
// called by the executor through exec.Driver and related interfaces.
func (co *checkout) Query(ctx context.Context, query string, args ...any) ([][]any, error) {
	if co.conn == nil {
		return nil, errReleased
	}
	textFormat := []any{pgx.QueryResultFormats{pgx.TextFormatCode}}
	rows, err := co.conn.Query(ctx, query, slices.Concat(co.mode, textFormat, args)...)
	if err != nil {
		return nil, err
	}
	return pgx.CollectRows(rows, func(pgx.CollectableRow) ([]any, error) { return plainValues(rows, 0) })
}

// Exec runs a statement, and returns the number of affected rows.
func (co *checkout) Exec(ctx context.Context, query string, args ...any) (int64, error) {
	result, err := co.Run(ctx, exec.Command{Statement: dialect.Statement{SQL: query, Args: args}})
	if err != nil {
		return 0, err
	}
	return result.RowsAffected()
}

// Run runs a command with the options of the application's current call. Depending on cmd.Fetch, the rows are
// discarded, streamed or buffered.
func (co *checkout) Run(ctx context.Context, cmd exec.Command) (exec.Result, error) {
	if co.conn == nil {
		return exec.Result{}, errReleased
	}
	args := slices.Concat(co.mode, cmd.Args)
	if cmd.Fetch == exec.Discard {
		tag, err := co.conn.Exec(ctx, cmd.SQL, args...)
		return exec.Result{Summary: summary{driver.RowsAffected(tag.RowsAffected()), tag}}, err
	}
	if formats := co.formats; formats != nil {
		if perColumn, _ := formats.(pgx.QueryResultFormats); len(perColumn) > 1 {
			// Add formats for AT's extra columns. A single format already applies to all columns.
			formats = slices.Concat(perColumn, make(pgx.QueryResultFormats, cmd.Extra))
		}
		args = slices.Insert(args, 0, formats)
	}
	// Keep the results of a prepared statement in binary format, even if AT has rewritten its SQL.
	switch {
	case co.preparedName == "": // not a prepared statement
	case co.session.prepared[co.preparedName] == cmd.SQL:
		cmd.SQL = co.preparedName
	default:
		args = slices.Insert(args, 0, any(pgx.QueryExecModeDescribeExec))
	}
	rows, err := co.conn.Query(ctx, cmd.SQL, args...)
	if err != nil {
		return exec.Result{Stream: rows}, err
	}
	if cmd.Fetch == exec.Stream {
		return exec.Result{Stream: rows}, nil
	}
	result, err := bufferResult(rows, cmd)
	co.tail = result.Tail
	return result, err
}

// WithSpare implements exec.Sparer.
func (co *checkout) WithSpare(ctx context.Context, work func(exec.Driver) error) error {
	if co.pool.hasAcquireHook { // The hook may have changed the session.
		return sidepool.ErrUnavailable
	}
	return co.pool.source.Spares.Try(ctx, func(s dialect.Session) error {
		return s.(*sidepool.Session).Raw(func(raw any) error {
			lent, ok := pipeline.Of(raw).(pipeline.Pgx)
			if !ok {
				return sidepool.ErrUnavailable
			}
			return work(&checkout{pool: co.pool, conn: lent.Conn, session: new(session), callOptions: co.callOptions})
		})
	})
}

// summary is an exec.Summary that keeps the command tag which the server returned.
type summary struct {
	driver.Result
	tag pgconn.CommandTag
}

// CheckSyntax lets the server parse a statement without running it.
func (co *checkout) CheckSyntax(ctx context.Context, query string) error {
	_, err := co.conn.Prepare(ctx, "", query)
	return err
}

// ForgetPrepared does nothing, because PostgreSQL plans a statement again when the search path has changed.
func (*checkout) ForgetPrepared() {}

// Begin begins a transaction with the pgx.TxOptions in o.Native. If o.Native is a pgx.Tx that a batch has already
// begun, Begin adopts that transaction instead.
func (co *checkout) Begin(ctx context.Context, o exec.TxOptions) (_ exec.DriverTx, err error) {
	if co.conn == nil {
		return nil, errReleased
	}
	inner, alreadyBegun := o.Native.(pgx.Tx)
	if !alreadyBegun {
		options, _ := o.Native.(pgx.TxOptions)
		if options.AccessMode == pgx.ReadOnly && !o.ReadOnly {
			// The executor needs locking reads, which a read-only transaction forbids. It refuses writes itself.
			options.AccessMode = ""
		}
		inner, err = co.conn.BeginTx(co.contextOr(ctx), options)
	}
	endTx := func(end func(pgx.Tx, context.Context) error) error { return end(inner, co.contextOr(ctx)) }
	return driverTx(endTx), err
}

// driverTx implements exec.DriverTx. It is a function that receives pgx.Tx.Commit or
// pgx.Tx.Rollback as end, and calls end with the transaction and the context of the
// current call.
type driverTx func(end func(pgx.Tx, context.Context) error) error

func (t driverTx) Commit() error   { return t(pgx.Tx.Commit) }
func (t driverTx) Rollback() error { return t(pgx.Tx.Rollback) }

// startCall makes ctx the context of the current call. In pgx, each call in a
// transaction has its own context, including Commit and Rollback, whereas the
// executor knows only the context of Begin.
func (co *checkout) startCall(ctx context.Context) {
	co.callContext = func() context.Context { return ctx }
}

// contextOr returns the context of the current call in an explicit transaction, or fallback outside of one.
func (co *checkout) contextOr(fallback context.Context) context.Context {
	if co.callContext == nil {
		return fallback
	}
	return co.callContext()
}

// Pipeline returns a pipeline on the physical connection, or nil if the checkout has no connection.
func (co *checkout) Pipeline() pipeline.Pipeline {
	if co.conn == nil {
		return nil
	}
	p := nativePipeline{pipeline.Pgx{Conn: co.conn}, co}
	if co.mode != nil || co.pool.queryTracer != nil {
		// A batch accepts no QueryExecMode, and a query tracer would miss its statements.
		return pipeline.OneByOne{Pipeline: p}
	}
	return p
}

// nativePipeline adapts pipeline.Pgx, which follows the conventions of database/sql, to the errors and contexts that
// users of pgx expect.
type nativePipeline struct {
	pipeline.Pgx
	checkout *checkout
}

func (p nativePipeline) Queries(ctx context.Context, begin bool, queries []dialect.Statement) ([][][]any, error) {
	answers, err := p.Pgx.Queries(ctx, begin, queries)
	if errors.Is(err, driver.ErrBadConn) {
		err = pgconn.ErrConnClosed
	}
	return answers, err
}

func (p nativePipeline) End(ctx context.Context, statement string) error {
	ctx = p.checkout.contextOr(ctx)
	err := p.Pgx.End(ctx, statement)
	if err != nil && p.PgConn().TxStatus() != txStatusIdle {
		// The transaction is still open. Close the connection, or a later statement could commit changes that have no
		// undo record.
		_ = p.Close(ctx)
	}
	return err
}
