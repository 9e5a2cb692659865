package exec

import (
	"cmp"
	"context"
	"slices"

	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/internal/exec/read"
	"github.com/qiao-tx/qiao/datasource/internal/exec/schemacheck"
	"github.com/qiao-tx/qiao/datasource/internal/exec/session"
	"github.com/qiao-tx/qiao/datasource/internal/exec/strategy"
	"github.com/qiao-tx/qiao/datasource/internal/exec/txstate"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/internal/sqlerr"
)

// checkCalls looks up the effects of the functions that a statement calls. It skips the lookup in a failed transaction,
// which cannot run the necessary queries.
func (c *Conn) checkCalls(ctx context.Context, scope Scope, st *sqlparse.Statement) (schemacheck.Calls, error) {
	if c.tx != nil && c.tx.state.Failed() {
		return schemacheck.Calls{}, nil
	}
	return c.source.schemas.CheckCalls(ctx, &c.session, st, !scope.LocksOnly /* global */, c.tx != nil /* inTx */)
}

// withImplicitCalls returns the parsed form of a text, with the functions that it may call through operators, casts and the like.
func (c *Conn) withImplicitCalls(ctx context.Context, scope Scope, text string, st *sqlparse.Statement) (*sqlparse.Statement, error) {
	isCommand := st.Kind == sqlparse.Local && len(st.Relations) == 0 // No query may precede SET TRANSACTION.
	if need, err := c.needOf(ctx, scope); need == read.None || st.Reads == nil || isCommand {
		return st, err
	}
	implicit, err := c.source.schemas.ImplicitReaders(ctx, &c.session, c.session.Catalog(), text)
	if len(implicit) == 0 {
		return st, err
	}
	extended := *st
	extended.Calls = slices.Concat(st.Calls, implicit)
	return &extended, nil
}

// executeDetectingWrites runs a statement that calls stored functions which may
// change rows. AT could not undo such changes, and could not rule them out from the
// functions' definitions. So it watches for writes while the statement runs. If a
// function writes, it returns refusal, an error that the caller has prepared.
func (c *Conn) executeDetectingWrites(ctx context.Context, scope Scope, call strategy.Call, refusal error) (result Result, err error) {
	call.Fetch = session.Buffer
	run := func(tx *Tx) (err error) {
		if d, ok := c.dialect.(dialect.ReadOnlyRunner); ok {
			result, err = tx.executeReadOnly(ctx, d, call, refusal)
		} else {
			result, err = tx.executeCounted(ctx, call, refusal)
		}
		return err
	}
	if c.tx != nil {
		err = run(c.tx)
	} else {
		err = c.autocommit(ctx, txstate.AutocommitCall, scope, run)
	}
	return result, err
}

// executeCounted runs the statement and compares the server's write counters before and after it. If a function has
// written, it makes the transaction rollback-only and returns refusal.
func (t *Tx) executeCounted(ctx context.Context, call strategy.Call, refusal error) (result Result, err error) {
	// Writes are counted even if the statement fails, because one of AT's own
	// queries may have called the function before the failure. The count of
	// statements excludes those that AT has sent, so any other is a function's.
	var statementErr error
	written, err := t.conn.session.CountWrites(ctx, func() error {
		result, statementErr = t.execute(ctx, call)
		return nil
	})
	if err == nil && written.Statements > 0 {
		err = refusal
	}
	t.recordError(err, true /* changed */)
	return result, cmp.Or(statementErr, err)
}

// executeReadOnly runs a plain query in read-only mode behind a savepoint, so that the server stops it at its first
// write. In that case it returns refusal, and the transaction stays usable.
func (t *Tx) executeReadOnly(ctx context.Context, d dialect.ReadOnlyRunner, call strategy.Call, refusal error) (result Result, err error) {
	if err := t.checkUsable(); err != nil {
		return Result{}, err
	}
	if call.Facts.Need == read.Locked {
		return Result{}, refusal
	}

	t.state.Use() // From now on, AT must not restart the transaction.
	s := &t.conn.session
	checkpoint, err := t.newAttempt().Mark(ctx, "qiao_read_only")
	if err != nil {
		t.recordError(err, false /* changed */)
		return Result{}, err
	}
	if _, err := s.Exec(ctx, d.ReadOnly()); err != nil {
		t.recordError(err, false /* changed */)
		return Result{}, err
	}

	result, err = t.execute(ctx, call)
	if sqlerr.ReadOnly(err) { // a function has tried to write
		if err := checkpoint.Discard(ctx); err != nil {
			t.recordError(err, false /* changed */)
			return Result{}, err
		}
		t.state.Recover()
		return Result{}, refusal
	}
	if err != nil {
		return result, err
	}
	err = checkpoint.Release(ctx) // this also ends the read-only mode
	t.recordError(err, false /* changed */)
	return result, err
}

// readsRowCount reports whether a statement with function calls asks MySQL about the previous statement's rows.
func (c *Conn) readsRowCount(r Request) bool {
	mentions := func(name string) bool { return sqlparse.Mentions(c.dialect.ID(), c.session.QuoteMode(), r.SQL, name) }
	return len(r.Parsed.Calls) > 0 && c.caps.ScanLocks && (mentions("FOUND_ROWS") || mentions("ROW_COUNT"))
}
