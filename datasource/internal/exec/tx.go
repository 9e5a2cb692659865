package exec

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/internal/exec/answer"
	"github.com/qiao-tx/qiao/datasource/internal/exec/journal"
	"github.com/qiao-tx/qiao/datasource/internal/exec/retry"
	"github.com/qiao-tx/qiao/datasource/internal/exec/rowlock"
	"github.com/qiao-tx/qiao/datasource/internal/exec/schemacheck"
	"github.com/qiao-tx/qiao/datasource/internal/exec/txstate"
	"github.com/qiao-tx/qiao/datasource/internal/plan"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/datasource/wrap"
	"github.com/qiao-tx/qiao/internal/inflight"
	"github.com/qiao-tx/qiao/internal/sqlctx"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/rm"
)

// Tx is a local transaction. It is explicit if the application has begun it, and implicit if AT has begun it around an
// autocommit call. Inside a global transaction, it becomes a branch when it commits.
//
// Until the application has seen a result, a Tx is restartable: AT can roll back the database's transaction and begin a
// new one unnoticed. So one Tx may use several database transactions in turn.
type Tx struct {
	conn    *Conn
	state   txstate.State
	options TxOptions
	// allowsDirty is true if the transaction was begun with a context from AllowDirty.
	allowsDirty bool
	// joinable is true if the transaction began outside of any global transaction and has run nothing yet. The context
	// of its first statement may then set its scope; see join.
	joinable bool
	// startsWithWrite is set if a tolerant transaction's first statement needs protection; see locksDatabase.
	startsWithWrite bool
	// tolerantSavepoints counts the savepoints that tryProtected has set.
	tolerantSavepoints int
	// endedByText is set if a statement has committed a tolerant transaction, as DDL does on MySQL.
	endedByText bool
	// ranUnknownText is set if a text such as a CALL may have done so too.
	ranUnknownText bool
	// guests lists the Runs that have written in the transaction although it is not their branch; see guestrun.go.
	guests []*inflight.Scope

	// driverTx is the current database transaction.
	driverTx DriverTx
	// began is the time at which driverTx was opened.
	began time.Time
	// reopen opens a new database transaction, with the context that the application used to begin the Tx.
	reopen func() error
	// ctxErr is the Err method of that context.
	ctxErr func() error
	// pendingWrite makes the global commit wait until this transaction ends. In an explicit transaction it is set at the first
	// write.
	pendingWrite *inflight.Op

	// journal collects the undo entries and the keys of the global locks. locks
	// makes the requests for those locks to the coordinator. schema checks that
	// cached table definitions are current. answers checks that results do not rest
	// on other global transactions' uncommitted changes.
	//
	// The schema checks rely on table locks, so schema.Forget must be called before
	// anything that may release those locks.
	journal journal.Journal
	locks   rowlock.Locker
	schema  schemacheck.Checker
	answers answer.Checker
}

// newTx returns a transaction that has not yet begun in the database. It can already reserve rows.
func (c *Conn) newTx(kind txstate.Kind, scope Scope) *Tx {
	t := &Tx{conn: c, state: txstate.New(kind, scope)}
	t.locks = c.source.locks.Locker(&c.session, &t.journal, &t.state)
	t.schema = c.source.schemas.Checker(&c.session, &t.state)
	t.answers = answer.NewChecker(answerTx{t}, &t.state, &c.session, &t.journal, &c.source.changes)
	return t
}

// Begin begins an explicit local transaction in the scope of ctx. The scope says
// whether the work belongs to a global transaction, must only respect global locks,
// or is unprotected.
func (c *Conn) Begin(ctx context.Context, options TxOptions) (*Tx, error) {
	scope := c.source.scope(ctx)
	// A BEGIN inside an open transaction is left to the driver, but only if AT
	// protects neither of them.
	nested := c.tx != nil
	if nested && (c.tx.state.Scope().Protected() || scope.Protected()) {
		return nil, wrap.ErrWithin
	}
	c.manual.began = false // The end of this transaction also ends one that the text BEGIN has begun.
	t := c.newTx(txstate.Explicit, scope)
	t.options = options
	t.joinable = !nested && xid.Owner(ctx) == ""
	t.allowsDirty = sqlctx.AllowsDirty(ctx)
	if c.session.Unsettled() && c.caps.ScanLocks {
		// MySQL's SET TRANSACTION before BEGIN applies to one transaction only, so a restart would lose it. Forbid restarts.
		t.state.Use()
	}
	return t, t.begin(ctx)
}

// begin opens the database transaction, and makes t the connection's current transaction.
func (t *Tx) begin(ctx context.Context) error {
	t.ctxErr = ctx.Err
	t.reopen = func() error { return t.open(ctx) }
	t.locks.SetOwner(ctx)
	if err := t.open(ctx); err != nil {
		t.locks.Release()
		return err
	}
	t.conn.tx = t
	t.conn.session.EnterTx(&t.state, t.options.Isolation, t.driverOptions().ReadOnly)
	return nil
}

// open begins the database transaction. If the connection has a pipeline, it may defer BEGIN so that it is sent with
// the first statement.
func (t *Tx) open(ctx context.Context) error {
	c := t.conn
	t.journal = journal.New(&c.source.Config)
	t.began = time.Now()
	c.session.NoteBegin()
	if c.caps.TransactionalSettings {
		// The role and the search path may have ended with the previous transaction,
		// so read them again when needed.
		c.session.DoubtPath()
	}
	switch {
	case t.state.Bare(): // a single query, which needs no transaction in the database
		t.driverTx = noTx
		return nil
	case t.locksDatabase():
		t.driverTx = textTx(func(statement string) error {
			// SQLite's COMMIT waits for readers
			return c.source.Side.ExecWhenFree(context.WithoutCancel(ctx), &c.session, statement)
		})
		return c.source.Side.ExecWhenFree(ctx, &c.session, c.dialect.Begin())
	case t.needsSentinel():
	// The sentinel is a savepoint that reveals a silent rollback by a MySQL
	// replication group. It must be set now, so BEGIN cannot be deferred.
	case t.canDeferBegin():
		c.session.DeferBegin()
		t.driverTx = textTx(func(statement string) error { return c.session.End(ctx, statement) })
		return nil
	}
	inner, err := c.session.Driver.Begin(ctx, t.driverOptions())
	if err != nil {
		return err
	}
	if t.needsSentinel() {
		if err := t.setSentinel(ctx); err != nil {
			return wrap.Also(err, inner.Rollback())
		}
	}
	t.driverTx = c.session.ExpectOpen(inner)
	return nil
}

// canDeferBegin reports whether BEGIN may be sent later, in one round trip with the transaction's first statement.
func (t *Tx) canDeferBegin() bool {
	if t.conn.session.Pipeline() == nil {
		return false
	}
	implicitOrGlobal := t.state.Implicit() || t.state.Scope().XID != ""
	return implicitOrGlobal && t.state.Restartable() && t.options == TxOptions{}
}

// locksDatabase reports whether the transaction takes the write lock of the whole database when it begins.
func (t *Tx) locksDatabase() bool {
	if t.state.Scope().Callback() && !t.state.Implicit() && !t.startsWithWrite {
		return false // It may only read, while its step writes on another connection.
	}
	return !t.conn.caps.RowLocks && t.state.Scope().Protected() && !t.driverOptions().ReadOnly
}

// textTx is a DriverTx for a transaction that AT has begun with a SQL statement instead of the driver's API. The
// function sends COMMIT or ROLLBACK.
type textTx func(statement string) error

// noTx is the DriverTx used while no database transaction is open. Its methods do nothing.
var noTx = textTx(func(string) error { return nil })

func (end textTx) Commit() error   { return end("COMMIT") }
func (end textTx) Rollback() error { return end("ROLLBACK") }

// join moves a transaction that has run nothing yet into the scope of ctx. This supports frameworks such as go-zero,
// which call Begin without the context and pass it only to statements.
func (t *Tx) join(ctx context.Context) error {
	hadWriteLock := t.locksDatabase()
	t.state.Join(t.conn.source.scope(ctx))
	t.locks.SetOwner(ctx)
	t.joinable = false
	// The new scope may need a different kind of database transaction. state.Reset
	// marks t as failed if its argument is an error, and returns that error.
	switch {
	case t.locksDatabase() && !hadWriteLock: // begin again, this time with the write lock
		if err := t.state.Reset(t.driverTx.Rollback()); err != nil {
			return err
		}
		return t.state.Reset(t.open(ctx))
	case t.hidesReadOnly(): // begin again without READ ONLY, which would forbid the locks that queries now take
		return t.restart(noWait)
	case t.needsSentinel():
		return t.state.Reset(t.setSentinel(ctx))
	}
	return t.state.Cause()
}

// restart rolls back a restartable transaction, calls wait, and begins the transaction again. The connection holds no
// database locks during wait.
func (t *Tx) restart(wait func() error) error {
	t.schema.Forget()
	if err := t.state.Reset(t.driverTx.Rollback()); err != nil {
		return err
	}
	t.driverTx = noTx
	waitErr := wait()
	reopenErr := t.state.Reset(t.reopen()) // begin again even if the wait has failed
	return cmp.Or(waitErr, reopenErr)
}

func noWait() error { return nil }

// BeginAgain recovers from a dead connection at the start of an explicit transaction. If the deferred BEGIN has failed,
// it calls reconnect and begins the transaction on the new connection. It reports whether it did so, in which case the
// caller repeats the first statement.
func (c *Conn) BeginAgain(reconnect func() bool) bool {
	if c.tx == nil || !c.session.BeginDue() || !reconnect() {
		return false
	}
	c.session.Replaced()
	c.tx.state.StartOver()
	_ = c.tx.state.Reset(c.tx.reopen()) // the repeated statement reports any error
	return true
}

// checkUsable returns an error if the transaction can only be rolled back.
func (t *Tx) checkUsable() error {
	if t.state.Failed() {
		return fmt.Errorf("%w: %w", wrap.ErrMustRollBack, t.state.Cause())
	}
	return nil
}

// noteBypass must be called before work that bypasses the executor. After such work the transaction cannot restart, and
// cannot rely on its earlier schema checks.
func (t *Tx) noteBypass() {
	t.state.Use()
	t.schema.Forget()
}

// Expose must be called before the driver's connection is handed to the application. Once it has succeeded, the
// database transaction has begun and will not restart. A rollback therefore covers everything that the application
// sends on that connection.
func (t *Tx) Expose(ctx context.Context) error {
	t.state.Use()
	return t.conn.session.Flush(ctx)
}

// Abandon makes the transaction rollback-only.
func (t *Tx) Abandon(reason error) { _ = t.state.Reset(reason) }

// recordError updates the transaction's state after a statement has ended with err, which may be nil. changed is true if the
// statement may have changed rows.
//
// The transaction stays usable only if the statement has changed nothing and the database has not aborted the
// transaction. If the database has aborted it, later statements would run outside of any transaction.
func (t *Tx) recordError(err error, changed bool) {
	if err == nil {
		return
	}
	t.schema.Forget()
	class := t.conn.dialect.Classify(err)
	harmless := class.Is(dialect.StatementOnly) || isInvalidStatement(err)
	if !harmless && class == 0 { // the dialect does not know the error, so it may come from AT itself
		harmless = plan.IsRefusal(err) || errors.Is(err, rm.ErrLockConflict) || errors.Is(err, protocol.ErrCannotValidate) || retry.IsHarmless(err)
	}
	// After Abort, a rollback to a savepoint can repair the transaction. After Doom,
	// it can only be rolled back as a whole.
	switch {
	case harmless && !changed: // the transaction stays usable
	case class.Is(dialect.Recoverable), changed && t.conn.caps.ErrorAborts:
		t.state.Abort(err)
	default:
		t.state.Doom(err)
	}
}

// followSavepoint updates the journal, the reservations and the state after the application has successfully set,
// released or rolled back to a savepoint.
func (t *Tx) followSavepoint(ctx context.Context, s sqlparse.Savepoint) {
	rolledBack := s.Verb == sqlparse.RollbackToSavepoint
	t.journal.Follow(s, t.conn.caps.ExactSavepoints)
	// InnoDB (ScanLocks) keeps its row locks after a rollback to a savepoint, so the
	// reservations stay there too.
	t.locks.FollowSavepoint(ctx, rolledBack && !t.conn.caps.ScanLocks /* unlocked */)
	if rolledBack {
		t.state.Recover()
		t.forgetUndoneDDL()
	}
}

// forgetUndoneDDL clears the schema cache if this connection has run DDL that a rollback undoes. A check of the schema
// version would not be enough, because a later migration may get the same version.
func (t *Tx) forgetUndoneDDL() {
	if t.conn.session.Migrated() {
		t.conn.source.forgetSchema()
	}
}

// Rollback rolls the local transaction back.
func (t *Tx) Rollback() error {
	defer t.pendingWrite.Done(errors.New("it was rolled back"))
	return t.rollback()
}

func (t *Tx) rollback() error {
	defer t.detach()
	t.schema.Forget()
	t.forgetUndoneDDL()
	err := t.driverTx.Rollback()
	if err != nil {
		t.conn.session.Broken = true
	}
	return err
}

// abort rolls the transaction back and returns err, the reason for the rollback. If the rollback fails, the connection
// is marked as broken and leaves the pool.
func (t *Tx) abort(err error) error {
	_ = t.rollback()
	return err
}

// detach detaches the transaction from its connection, and releases its remaining reservations.
func (t *Tx) detach() {
	t.conn.tx = nil
	t.conn.session.LeaveTx()
	t.locks.Release()
}
