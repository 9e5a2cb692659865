package exec

import (
	"context"
	"errors"
	"fmt"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/internal/exec/answer"
	"github.com/qiao-tx/qiao/datasource/internal/plan"
	"github.com/qiao-tx/qiao/datasource/meta"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/datasource/wrap"
	"github.com/qiao-tx/qiao/internal/errdoc"
	"github.com/qiao-tx/qiao/internal/sqlerr"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/rm"
)

// errorDocEntries maps the errors that statements can return to their entries in the manual's error reference.
var errorDocEntries = errdoc.Table{
	{Sentinel: protocol.ErrCannotValidate, Entry: errdoc.CannotValidate},
	{Sentinel: rm.ErrDeadlock, Entry: errdoc.Deadlock},
	{Sentinel: rm.ErrLockConflict, Entry: errdoc.LockConflict},
	{Sentinel: rm.ErrNotActive, Entry: errdoc.NotActive},
	{Sentinel: rm.ErrUnavailable, Entry: errdoc.Unavailable},
	{Sentinel: dialect.ErrNoUndoTable, Entry: errdoc.NoUndoTable},
	{Sentinel: meta.ErrNoPrimaryKey, Entry: errdoc.NoPrimaryKey},
	{Sentinel: plan.ErrPrimaryKeyChanged, Entry: errdoc.PrimaryKeyChanged},
	{Sentinel: sqlparse.ErrUnsupported, Entry: errdoc.Unsupported},
	{Sentinel: ErrRowsMoved, Entry: errdoc.RowsMoved},
	{Sentinel: wrap.ErrMismatch, Entry: errdoc.ContextMismatch},
}

// withDocLink appends a pointer to the error reference to err's message, if errorDocEntries has a match.
func withDocLink(err error) error {
	switch err.(type) {
	case *rm.LockConflict, *rm.Unavailable: // left unwrapped, because programs may use type assertions on these
		return err
	}
	return errorDocEntries.Wrap(err)
}

// decorateError prepares a statement's error for the application. It adds a suggested workaround and a pointer to the error
// reference. query may be empty.
func (c *Conn) decorateError(ctx context.Context, query string, err error) error {
	return withDocLink(c.addWorkaround(ctx, query, err))
}

// addWorkaround appends a workaround, such as running under XA, to an error that refuses a statement. It returns err
// unchanged if err is no refusal or no workaround applies.
func (c *Conn) addWorkaround(ctx context.Context, query string, err error) error {
	refused := sqlerr.IsAny(err, sqlparse.ErrUnsupported, sqlparse.ErrSyntax, plan.ErrPrimaryKeyChanged,
		meta.ErrNoPrimaryKey, meta.ErrNotATable, image.ErrUnlockable)
	if !refused || isInvalidStatement(err) {
		return err
	}

	scope, _ := c.scope(ctx)
	xaAvailable := c.caps.XA && !c.source.OnlyAT && !c.source.LockReads // LockReads rules out AlsoXA
	switch {
	case scope.LocksOnly: // The work is outside of global transactions, and only respects their locks.
		return fmt.Errorf("the global locks of the statement's rows cannot be checked: %w; "+
			"or pass a context of datasource.WithoutGlobalLocks: the statement then runs without regard to global locks", err)
	case xaAvailable && !c.session.EndsTransaction(query):
		// XA is no workaround for a statement that ends the transaction, because an XA branch must not do that either.
		return fmt.Errorf("%w; or run the local transaction under XA, with Config.AlsoXA in datasource.Open and a context of datasource.WithXA "+
			"(triggers and routines also need its option NoIsolation, and rows that no AT branch changes)", err)
	}
	return err
}

// deadlockVictim wraps the error of a statement that the database has aborted to resolve a deadlock. It also matches
// rm.ErrLockConflict and rm.ErrDeadlock.
type deadlockVictim struct{ error }

func (d deadlockVictim) Unwrap() error { return d.error }
func (deadlockVictim) Is(target error) bool {
	return target == rm.ErrLockConflict || target == rm.ErrDeadlock
}

// markDeadlock wraps a database deadlock error in deadlockVictim, so that callers can retry it like a deadlock on
// global locks. In a local transaction of a saga step or TCC function, it unwraps err down to the driver's own error
// instead. Other errors are returned unchanged.
func (c *Conn) markDeadlock(err error) error {
	if err == nil || !c.dialect.Classify(err).Is(dialect.Victim) {
		return err
	}
	inCallback := c.tx != nil && c.tx.state.Scope().Callback()
	if !inCallback {
		return deadlockVictim{err}
	}
	for c.dialect.Classify(errors.Unwrap(err)).Is(dialect.Victim) {
		err = errors.Unwrap(err)
	}
	return err
}

// clusterConflict wraps the error of a COMMIT that a database cluster has refused, and that is proven to have had no
// effect. It matches rm.ErrLockConflict.
type clusterConflict struct{ error }

func (c clusterConflict) Unwrap() error      { return c.error }
func (clusterConflict) Is(target error) bool { return target == rm.ErrLockConflict }

// serializationFailure wraps an error of AT so that errors.As also finds the driver's error for a serialization
// failure.
type serializationFailure struct {
	error
	driverErr error
}

func (f serializationFailure) Unwrap() error      { return f.error }
func (f serializationFailure) As(target any) bool { return errors.As(f.driverErr, target) }

// markSerializationFailure wraps an error that is due to an outdated snapshot. Callers can then retry it with the same
// code that handles the database's own serialization failures. That applies to an
// explicit transaction under PostgreSQL's REPEATABLE READ or SERIALIZABLE, whose
// statement has seen a change that was rolled back (answer.ErrWrong).
func (t *Tx) markSerializationFailure(err error) error {
	d, ok := t.conn.dialect.(dialect.SnapshotWriter)
	if !ok || t.state.Implicit() {
		return err
	}
	if !t.conn.session.KnowsOfSnapshot() || !errors.Is(err, answer.ErrWrong) {
		return err
	}
	return serializationFailure{err, d.SerializationFailure()}
}
