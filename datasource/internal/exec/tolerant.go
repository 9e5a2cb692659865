package exec

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/internal/exec/attempt"
	"github.com/qiao-tx/qiao/datasource/internal/exec/journal"
	"github.com/qiao-tx/qiao/datasource/internal/exec/session"
	"github.com/qiao-tx/qiao/datasource/internal/exec/strategy"
	"github.com/qiao-tx/qiao/datasource/internal/exec/txstate"
	"github.com/qiao-tx/qiao/datasource/internal/pipeline"
	"github.com/qiao-tx/qiao/datasource/internal/plan"
	"github.com/qiao-tx/qiao/datasource/internal/sidepool"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/internal/redact"
	"github.com/qiao-tx/qiao/internal/sqlctx"
	"github.com/qiao-tx/qiao/internal/sqlerr"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/rm"
)

// Programs choose sagas and TCC for work that AT cannot handle, such as stored procedures. So the scope of such work is
// tolerant: AT protects each statement that it can. The other statements wait for the current holders of their tables,
// and then bypass the protection with a warning. An obstacle is the reason why a statement cannot be protected. A Run in
// such work is a global transaction, and is not tolerant.

var (
	errManualControl = errors.New("a statement such as BEGIN or LOCK TABLES controls its transaction; use BeginTx")
	errEndedByText   = errors.New("a statement such as CREATE TABLE commits its local transaction; run that statement before BeginTx")
)

// enterTolerant returns scope if a text must go through the executor, and otherwise the unprotected scope.
func (c *Conn) enterTolerant(ctx context.Context, scope Scope, query string) (Scope, error) {
	if c.tx != nil && c.tx.state.Failed() { // The executor knows which statements may still run.
		return scope, nil
	}
	if sqlctx.IsBookkeeping(ctx) {
		return Scope{}, nil
	}
	needed, obstacle := c.needsExecutor(ctx, query)
	if needed {
		return scope, c.lockDatabaseFirst()
	}
	writes := obstacle != nil && c.mayWrite(query)
	if writes {
		if err := c.awaitHolders(ctx, scope, query); err != nil {
			return Scope{}, err
		}
	}
	if obstacle != nil && c.tx != nil && c.commitsByText(query) {
		if err := c.tx.beforeTextCommit(ctx); err != nil {
			return Scope{}, err
		}
	}
	if obstacle != nil && c.tx != nil {
		c.tx.ranUnknownText = true
		c.session.MayEnd()
	}
	if writes {
		c.reportBypass(ctx, c.summarize(query), obstacle)
	}
	return Scope{}, c.session.Flush(ctx)
}

// needsExecutor reports whether AT can protect a text, and has anything to do for it.
func (c *Conn) needsExecutor(ctx context.Context, query string) (needed bool, obstacle error) {
	if c.tx == nil && c.ManuallyControlled() {
		return false, errManualControl
	}
	if c.tx != nil && c.tx.endedByText {
		return false, errEndedByText
	}
	if err := c.readQuoteMode(ctx, query); err != nil {
		return true, nil // Execute reports a failure of the connection.
	}
	texts := []string{query}
	if !pipeline.IsSingle(query) {
		texts, obstacle = sqlparse.Split(c.dialect.ID(), c.session.QuoteMode(), query)
		if obstacle != nil {
			return false, obstacle
		}
	}
	for _, text := range texts {
		st, err := c.parseCached(text)
		switch {
		case err != nil:
			return false, err
		case st.SetsSQLMode && len(texts) > 1:
			return false, errors.New("its text also sets sql_mode")
		case st.Savepoint.Verb != 0 && c.tx == nil:
			return false, errManualControl
		case st.Kind == sqlparse.SelectForUpdate && c.source.Optional.Disconnected():
			continue // A write that follows is still checked.
		}
		needed = needed || plan.Protected(st) || st.Savepoint.Verb != 0 || c.asksAboutLastWrite(st)
	}
	return needed, nil
}

// commitsByText reports whether a text commits the open transaction.
func (c *Conn) commitsByText(query string) bool {
	switch sqlparse.Verb(c.dialect.ID(), query) {
	case "ROLLBACK", "ABORT", "XA":
		return false
	case "BEGIN", "START", "DROP":
		words := c.summarize(query)
		return !c.caps.TransactionalDDL && !strings.HasPrefix(words, "DROP TEMPORARY") && !strings.HasPrefix(words, "BEGIN NOT ATOMIC")
	}
	return c.session.EndsTransaction(query)
}

// beforeTextCommit must be called before a text commits the transaction. It checks the locks of the changes so far,
// which no rollback can undo afterwards.
func (t *Tx) beforeTextCommit(ctx context.Context) error {
	if !t.journal.Keys().Empty() {
		if err := t.locks.AwaitChangedFree(ctx); err != nil {
			return fmt.Errorf("check the global locks before a statement that commits: %w", err)
		}
	}
	t.journal = journal.New(&t.conn.source.Config)
	t.endedByText = true
	return nil
}

// lockDatabaseFirst begins an unused SQLite transaction again, with the write lock. AT reads rows before it changes
// them, and a transaction that has read cannot wait for that lock.
func (c *Conn) lockDatabaseFirst() error {
	t := c.tx
	if t == nil || c.caps.RowLocks || t.locksDatabase() || !t.state.Restartable() {
		return nil
	}
	t.startsWithWrite = true
	return t.restart(noWait)
}

// dispatchTolerant is like dispatch, but runs the statement unprotected after an obstacle. err is the error of
// prepareCall.
func (c *Conn) dispatchTolerant(ctx context.Context, scope Scope, call strategy.Call, unproven, err error) (result Result, _ error) {
	r := call.Request
	if err != nil && c.asksAboutLastWrite(r.Parsed) { // Its result would be wrong.
		return result, err
	}
	c.lastWrite = nil
	if err == nil {
		result, err = c.tryProtected(ctx, scope, call, unproven)
	}
	if err == nil && plan.Writes(r.Parsed) {
		c.lastWrite = result.Summary
	}
	if !c.tolerates(call, err) || (c.tx != nil && c.tx.state.Failed()) {
		return result, err
	}

	obstacle := err
	writes := plan.Writes(r.Parsed) || (len(r.Parsed.Calls) > 0 && plan.IsRefusal(obstacle))
	if writes {
		if err := c.awaitHolders(ctx, scope, r.SQL); err != nil {
			return Result{}, err
		}
	}
	result, err = c.session.Run(ctx, r.Command(call.Fetch))
	if c.tx != nil {
		c.tx.noteBypass()
		c.tx.recordError(err, false /* changed */)
	}
	if err == nil && (writes || len(r.Parsed.Calls) > 0) {
		c.reportBypass(ctx, c.summarize(r.SQL), obstacle)
	}
	return result, err
}

// awaitHolders must be called before a write runs unprotected; see rowlock.Locker.AwaitHolders.
func (c *Conn) awaitHolders(ctx context.Context, scope Scope, text string) error {
	t := c.tx
	if t == nil {
		t = c.newTx(txstate.AutocommitCall, scope) // It only lends its Locker, and never begins.
	}
	return t.locks.AwaitHolders(ctx, text)
}

const mysqlNoSavepoint = 1305 // an error number

// tryProtected calls dispatch. Some obstacles show only after the statement has run, and make its transaction fail.
// tryProtected then undoes the statement, so that it can run again.
func (c *Conn) tryProtected(ctx context.Context, scope Scope, call strategy.Call, unproven error) (Result, error) {
	t := c.tx
	if t == nil || t.state.Failed() || !plan.Writes(call.Request.Parsed) {
		return c.dispatch(ctx, scope, call, unproven)
	}
	if t.journal.Overflow != nil { // This bounds the memory of a bulk load.
		return Result{}, t.journal.Overflow
	}
	if t.state.Restartable() {
		result, err := c.dispatch(ctx, scope, call, unproven)
		if c.tolerates(call, err) && t.state.Failed() {
			_ = t.restart(noWait) // After an error, the transaction stays failed.
		}
		return result, err
	}
	if c.caps.ErrorAborts && t.tolerantSavepoints >= attempt.MaxSubtransactions {
		return c.dispatch(ctx, scope, call, unproven)
	}

	t.tolerantSavepoints++
	checkpoint, err := t.newAttempt().Mark(ctx, "qiao_tolerant")
	if err != nil {
		t.recordError(err, false /* changed */)
		return Result{}, err
	}
	call.Fetch = session.Buffer // The connection must be free for the release of the savepoint.
	result, err := c.dispatch(ctx, scope, call, unproven)
	if err == nil {
		err = checkpoint.Release(ctx)
		if t.ranUnknownText && sqlerr.MySQLNumber(err) == mysqlNoSavepoint {
			// A procedure has ended the transaction, so the write has committed by itself, as on the plain driver.
			t.endedByText = true
			c.reportBypass(ctx, c.summarize(call.Request.SQL), errEndedByText)
			return result, nil
		}
		t.recordError(err, true /* changed */)
		return result, err
	}
	if c.tolerates(call, err) {
		_ = t.state.Reset(checkpoint.Discard(ctx)) // After an error, the transaction stays failed.
	}
	return result, err
}

// tolerates reports whether a statement that has failed with err should run unprotected.
func (c *Conn) tolerates(call strategy.Call, err error) bool {
	if errors.Is(err, rm.ErrUnavailable) {
		return !plan.Writes(call.Request.Parsed)
	}
	return c.isObstacle(err) || errors.Is(err, sidepool.ErrUnavailable)
}

// isObstacle reports whether err may be due to the limits of AT, so that the plain driver may accept the statement.
func (c *Conn) isObstacle(err error) bool {
	if err == nil {
		return false
	}
	return plan.IsRefusal(err) || c.dialect.Classify(err).Is(dialect.Denied) ||
		sqlerr.IsAny(err, sqlparse.ErrSyntax, image.ErrUnlockable, image.ErrValue, journal.ErrRowsMoved)
}

// mayWrite judges by its keywords whether a text changes rows.
func (c *Conn) mayWrite(query string) bool {
	opaqueVerbs := []string{"CALL", "DO", "EXECUTE", "TRUNCATE"}
	return sqlparse.Writes(c.dialect.ID(), query) || slices.Contains(opaqueVerbs, sqlparse.Verb(c.dialect.ID(), query))
}

// summarize returns the first words of a text's statements, as in "CALL BUMP". They contain no values.
func (c *Conn) summarize(query string) string {
	verbs, _ := sqlparse.Verbs(c.dialect.ID(), query) // The warning's reason describes a text that cannot be scanned.
	tables, _ := sqlparse.WrittenTables(c.dialect.ID(), query)
	return protocol.Truncate(strings.Join(slices.Concat(verbs, tables), "; "), maxLoggedQuery)
}

// Bypass must be called before an adapter passes work of a tolerant scope straight to the driver.
func (c *Conn) Bypass(ctx context.Context, work string) error {
	c.reportBypass(ctx, work, sqlparse.ErrUnsupported)
	return c.session.Flush(ctx)
}

// reportBypass warns once of an unprotected write.
func (c *Conn) reportBypass(ctx context.Context, statement string, obstacle error) {
	message := "a callback such as a saga step or TCC function writes without regard to global locks that are taken meanwhile, and can block another transaction's rollback"
	remedy := "pass a context of datasource.WithGlobalLocks to refuse such a write, or of datasource.WithoutGlobalLocks if no AT transaction changes its rows"
	if c.source.warnedStatements.swap(message+statement, true) {
		return
	}
	if errors.Is(obstacle, sqlparse.ErrSyntax) {
		obstacle = sqlparse.ErrSyntax // The parser's message may quote values.
	}
	c.source.Warnings.WarnContext(ctx, message, "statement", statement, "reason", redact.Error(obstacle), "remedy", remedy,
		"resource", protocol.HideCredentials(c.source.ResourceID))
}
