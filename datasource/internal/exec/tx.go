package exec

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/meta"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/datasource/wrap"
	"github.com/qiao-tx/qiao/internal/inflight"
	"github.com/qiao-tx/qiao/internal/sqlctx"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/rm"
)

// cleanupWait bounds work that must run although the caller's context has ended.
const cleanupWait = 5 * time.Second

// Tx is a local transaction. In a global one it becomes a branch when it commits.
type Tx struct {
	conn    *Conn
	scope   Scope
	options TxOptions
	// inner is the database's transaction. reopen begins it with the context that the application gave for it.
	inner  DriverTx
	reopen func() error
	// ctxErr is the Err method of that context.
	ctxErr func() error

	// implicit means that AT has begun it for an autocommit call, and single that the call is one statement.
	implicit, single bool
	// allowsDirty means that it was begun with a context of AllowDirty.
	allowsDirty bool
	// joinable means that it began outside of global transactions and has run nothing.
	joinable bool
	// used means that it has run a statement of the application, or depends on one before it.
	used bool
	// readCatalog means that AT may have started its snapshot, for lack of another connection.
	readCatalog bool
	// subtransactions counts the savepoints of expectLateRows, and groupSavepoints those of groups.
	subtransactions, groupSavepoints int
	// began is when the database's transaction was opened, and level its isolation level once PostgreSQL has named it.
	began time.Time
	level string
	// op is what the global commit waits for.
	op *inflight.Op

	journal journal
	locker  locker
	// early is a registration that did not wait for the commit.
	early *registration
	// verified are the tables that cannot change while it lasts; holds tell the cache so.
	verified map[*schema.Table]meta.Need
	holds    []func()
	// guard belongs to the current statement, and answers to the application's current call.
	guard   cascadeGuard
	answers answerCheck

	// rollbackOnly says why the transaction cannot commit. If recoverable, ROLLBACK TO a savepoint lifts that.
	rollbackOnly error
	recoverable  bool
}

// Begin begins an explicit local transaction in the scope of ctx.
func (c *Conn) Begin(ctx context.Context, options TxOptions) (*Tx, error) {
	scope, nested := c.source.scope(ctx), c.tx != nil
	if nested && (c.tx.scope.Protected() || scope.Protected()) {
		return nil, wrap.ErrWithin
	}
	// SET TRANSACTION before BEGIN holds for one transaction, so that must begin exactly once.
	t := &Tx{scope: scope, options: options, joinable: !nested && xid.Owner(ctx) == "", used: c.state.unsettled}
	t.allowsDirty = sqlctx.AllowsDirty(ctx)
	return t, c.begin(ctx, t)
}

func (c *Conn) begin(ctx context.Context, t *Tx) error {
	t.conn, t.ctxErr, t.reopen = c, ctx.Err, func() error { return t.open(ctx) }
	t.locker.tx, t.locker.source, t.locker.owner = t, c.source, xid.Owner(ctx) // it may have its turn already
	if err := t.open(ctx); err != nil {
		t.locker.release()
		return err
	}
	c.tx = t
	return nil
}

// open begins the database's transaction, or defers that to the first statement.
func (t *Tx) open(ctx context.Context) error {
	c := t.conn
	t.journal = journal{source: c.source, xid: t.scope.XID, locks: c.source.EmptyLocks}
	t.began = time.Now()
	c.state.pathKnown = c.state.pathKnown && !c.caps.TransactionalSettings
	switch p := c.session.pipeline(); {
	case t.locksDatabase():
		t.inner = textTx(func(statement string) error {
			return c.source.Side.ExecWhenFree(context.WithoutCancel(ctx), &c.session, statement) // COMMIT waits for readers
		})
		return c.source.Side.ExecWhenFree(ctx, &c.session, c.dialect.Begin())
	case p != nil && (t.implicit || t.scope.XID != "") && t.restartable() && t.options == TxOptions{}:
		c.session.beginDue, c.session.beginSent = true, false
		t.inner = textTx(func(statement string) error { return c.session.end(ctx, statement) })
		return nil
	}
	inner, err := c.session.driver.Begin(ctx, t.driverOptions())
	if err == nil {
		t.inner = inner
	}
	return err
}

// locksDatabase reports whether the transaction takes the write lock of the whole database when it begins.
func (t *Tx) locksDatabase() bool {
	return !t.conn.caps.RowLocks && t.scope.Protected() && !t.driverOptions().ReadOnly
}

// textTx is a transaction that AT has begun by a statement of its own.
type textTx func(statement string) error

// noTx stands for a transaction of the database that has ended.
var noTx = textTx(func(string) error { return nil })

func (end textTx) Commit() error   { return end("COMMIT") }
func (end textTx) Rollback() error { return end("ROLLBACK") }

// join moves a transaction that has run nothing into the scope of ctx. Frameworks such as go-zero call Begin themselves,
// and pass the context to statements only.
func (t *Tx) join(ctx context.Context) error {
	locked := t.locksDatabase()
	t.scope, t.locker.owner, t.joinable = t.conn.source.scope(ctx), xid.Owner(ctx), false
	t.journal.xid = t.scope.XID
	if t.locksDatabase() && !locked {
		if t.rollbackOnly = t.inner.Rollback(); t.rollbackOnly == nil {
			t.rollbackOnly = t.open(ctx)
		}
	} else if t.options.ReadOnly && t.locksReads() {
		return t.restart(func() error { return nil })
	}
	return t.rollbackOnly
}

// restartable reports whether the transaction can be rolled back and begun again without the application noticing.
func (t *Tx) restartable() bool { return !t.used }

// restart does that. The connection holds no locks while between runs.
func (t *Tx) restart(between func() error) (err error) {
	t.unverify()
	if t.rollbackOnly = t.inner.Rollback(); t.rollbackOnly == nil {
		t.inner = noTx
		err = between()
		t.rollbackOnly = t.reopen()
	}
	return cmp.Or(err, t.rollbackOnly)
}

// endEarly ends the database's transaction of a single statement that has changed no row, so that it keeps no locks
// while its answer is checked. It can still restart.
func (t *Tx) endEarly(commit bool) error {
	t.unverify()
	t.locker.release()
	if commit {
		if err := t.inner.Commit(); err != nil {
			return wrap.NotRepeatable(err) // it may have written what needs no image
		}
	} else if err := t.inner.Rollback(); err != nil {
		return err
	}
	t.inner = noTx
	return nil
}

// BeginAgain moves an explicit transaction whose deferred BEGIN has failed to the connection that reconnect opens. It
// reports whether it did. The caller then repeats the first statement.
func (c *Conn) BeginAgain(reconnect func() bool) bool {
	if c.tx == nil || !c.session.beginDue || !reconnect() {
		return false
	}
	c.state.quoteModeKnown, c.state.pathKnown = false, false
	c.tx.used, c.tx.rollbackOnly = false, c.tx.reopen()
	return true
}

// usable returns an error if the transaction can only be rolled back.
func (t *Tx) usable() error {
	if t.rollbackOnly != nil {
		return fmt.Errorf("%w: %w", wrap.ErrMustRollBack, t.rollbackOnly)
	}
	return nil
}

// Expose precedes handing the driver's connection out. After it has succeeded, the transaction has begun and will not
// restart, so its rollback covers whatever is sent there.
func (t *Tx) Expose(ctx context.Context) error {
	t.used = true
	return t.conn.session.flush(ctx)
}

// Abandon makes the transaction rollback-only.
func (t *Tx) Abandon(reason error) { t.rollbackOnly, t.recoverable = reason, false }

// fail notes the error of a statement. The transaction can go on only if the statement has changed nothing, and the
// database has not given the transaction up: what follows would run outside of it.
func (t *Tx) fail(err error, changed bool) {
	if err == nil {
		return
	}
	t.unverify()
	class := t.conn.dialect.Classify(err)
	harmless := class.Is(dialect.StatementOnly) || isInvalid(err) ||
		class == 0 && (isRefusal(err) || isAny(err, rm.ErrLockConflict, errSchemaChanged, errOutdated, errStartOver))
	if t.rollbackOnly == nil && (changed || !harmless) {
		t.rollbackOnly, t.recoverable = err, class.Is(dialect.Recoverable) || changed && t.conn.caps.ErrorAborts
	}
}

// savepoint follows a statement about a savepoint that has succeeded.
func (t *Tx) savepoint(ctx context.Context, s sqlparse.Savepoint) {
	t.journal.follow(s, t.conn.caps.ExactSavepoints)
	t.locker.followSavepoint(ctx, len(t.journal.savepoints), s.Verb == sqlparse.RollbackToSavepoint && !t.conn.caps.ScanLocks)
	if s.Verb == sqlparse.RollbackToSavepoint {
		t.rollbackOnly, t.recoverable = nil, false
		t.forgetUndoneDDL()
	}
}

// forgetUndoneDDL keeps a schema that was rolled back out of the cache. A later one may get the same version.
func (t *Tx) forgetUndoneDDL() {
	if t.conn.state.migrated {
		t.conn.source.forgetSchema()
	}
}

// Rollback rolls the local transaction back.
func (t *Tx) Rollback() error {
	defer t.op.Done(errors.New("it was rolled back"))
	return t.rollback()
}

func (t *Tx) rollback() error {
	defer t.end()
	t.unverify()
	t.forgetUndoneDDL()
	err := t.inner.Rollback()
	t.conn.broken = t.conn.broken || err != nil
	return err
}

// abort rolls back because of err, and returns it. If that fails, the connection leaves the pool.
func (t *Tx) abort(err error) error {
	_ = t.rollback()
	return err
}

func (t *Tx) end() {
	t.conn.tx = nil
	t.locker.release()
}
