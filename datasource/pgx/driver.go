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
)

func (co *checkout) Query(ctx context.Context, query string, args ...any) ([][]any, error) {
	if co.conn == nil {
		return nil, errReleased
	}
	rows, err := co.conn.Query(ctx, query, slices.Concat(co.mode, []any{pgx.QueryResultFormats{pgx.TextFormatCode}}, args)...)
	if err != nil {
		return nil, err
	}
	return pgx.CollectRows(rows, func(pgx.CollectableRow) ([]any, error) { return plainValues(rows, 0) })
}

func (co *checkout) Exec(ctx context.Context, query string, args ...any) (int64, error) {
	result, err := co.Run(ctx, exec.Command{Statement: dialect.Statement{SQL: query, Args: args}})
	if err != nil {
		return 0, err
	}
	return result.RowsAffected()
}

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
		if each, _ := formats.(pgx.QueryResultFormats); len(each) > 1 { // a single one stands for all columns
			formats = slices.Concat(each, make(pgx.QueryResultFormats, cmd.Extra))
		}
		args = slices.Insert(args, 0, formats)
	}
	switch {
	case co.preparedName == "":
	case co.session.prepared[co.preparedName] == cmd.SQL:
		cmd.SQL = co.preparedName
	default:
		args = slices.Insert(args, 0, any(pgx.QueryExecModeDescribeExec))
	}
	rows, err := co.conn.Query(ctx, cmd.SQL, args...)
	if err != nil || cmd.Fetch == exec.Stream {
		return exec.Result{Stream: rows}, err
	}
	return buffer(rows, cmd)
}

// summary is an exec.Summary with the server's own command tag.
type summary struct {
	driver.Result
	tag pgconn.CommandTag
}

func (co *checkout) CheckSyntax(ctx context.Context, query string) error {
	_, err := co.conn.Prepare(ctx, "", query)
	return err
}

// ForgetPrepared does nothing, because PostgreSQL plans a statement again when the search path has changed.
func (*checkout) ForgetPrepared() {}

// Begin takes pgx.TxOptions as the native options, or a pgx.Tx that a batch has begun.
func (co *checkout) Begin(ctx context.Context, o exec.TxOptions) (_ exec.DriverTx, err error) {
	if co.conn == nil {
		return nil, errReleased
	}
	inner, begun := o.Native.(pgx.Tx)
	if options, _ := o.Native.(pgx.TxOptions); !begun {
		if options.AccessMode == pgx.ReadOnly && !o.ReadOnly { // the executor refuses the writes
			options.AccessMode = ""
		}
		inner, err = co.conn.BeginTx(co.current(ctx), options)
	}
	return driverTx(func(end func(pgx.Tx, context.Context) error) error { return end(inner, co.current(ctx)) }), err
}

type driverTx func(end func(pgx.Tx, context.Context) error) error

func (t driverTx) Commit() error   { return t(pgx.Tx.Commit) }
func (t driverTx) Rollback() error { return t(pgx.Tx.Rollback) }

func (co *checkout) startCall(ctx context.Context) { co.call = func() context.Context { return ctx } }

func (co *checkout) current(fallback context.Context) context.Context {
	if co.call == nil {
		return fallback
	}
	return co.call()
}

func (co *checkout) Pipeline() pipeline.Pipeline {
	if co.conn == nil {
		return nil
	}
	p := nativePipeline{pipeline.Pgx{Conn: co.conn}, co}
	if co.mode != nil || co.pool.queryTracer != nil { // a batch cannot be given a mode
		return pipeline.OneByOne{Pipeline: p}
	}
	return p
}

// nativePipeline follows the conventions of pgx where they differ from those of database/sql.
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
	ctx = p.checkout.current(ctx)
	err := p.Pgx.End(ctx, statement)
	if err != nil && p.PgConn().TxStatus() != 'I' {
		_ = p.Close(ctx) // or a later statement could commit changes that have no undo record
	}
	return err
}
