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
	"github.com/qiao-tx/qiao/rm"
)

// entries are the entries of the error reference that the errors of statements point to.
var entries = errdoc.Table{
	{Sentinel: rm.ErrDeadlock, Entry: errdoc.Deadlock},
	{Sentinel: rm.ErrLockConflict, Entry: errdoc.LockConflict},
	{Sentinel: rm.ErrNotActive, Entry: errdoc.NotActive},
	{Sentinel: rm.ErrUnavailable, Entry: errdoc.Unavailable},
	{Sentinel: dialect.ErrNoUndoTable, Entry: errdoc.NoUndoTable},
	{Sentinel: meta.ErrNoPrimaryKey, Entry: errdoc.NoPrimaryKey},
	{Sentinel: plan.ErrPrimaryKeyChanged, Entry: errdoc.PrimaryKeyChanged},
	{Sentinel: sqlparse.ErrUnsupported, Entry: errdoc.Unsupported},
	{Sentinel: wrap.ErrMismatch, Entry: errdoc.ContextMismatch},
}

// withPointer ends an error with a pointer to the error reference.
func withPointer(err error) error {
	switch err.(type) {
	case *rm.LockConflict, *rm.Unavailable: // programs may assert these types
		return err
	}
	return entries.Wrap(err)
}

// advise completes the error of a statement for the application. query may be empty.
func (c *Conn) advise(ctx context.Context, query string, err error) error {
	return withPointer(c.addWayOut(ctx, query, err))
}

// addWayOut adds a way out to the refusal of a statement, if there is one.
func (c *Conn) addWayOut(ctx context.Context, query string, err error) error {
	if !sqlerr.IsAny(err, sqlparse.ErrUnsupported, sqlparse.ErrSyntax, plan.ErrPrimaryKeyChanged,
		meta.ErrNoPrimaryKey, meta.ErrNotATable, image.ErrUnlockable) || isInvalid(err) {
		return err
	}
	switch scope, _ := c.scope(ctx); {
	case scope.LocksOnly:
		return fmt.Errorf("the global locks of the statement's rows cannot be checked: %w; "+
			"or pass a context of datasource.WithoutGlobalLocks: the statement then runs without regard to global locks", err)
	case c.caps.XA && !c.source.OnlyAT && (!c.source.LockReads || c.source.PresetReads) && !c.session.EndsTransaction(query): // which no branch under XA may do either
		return fmt.Errorf("%w; or run the local transaction under XA, with Config.AlsoXA in datasource.Open and a context of datasource.WithXA "+
			"(triggers and routines also need its option NoIsolation, and rows that no AT branch changes)", err)
	}
	return err
}

// deadlockVictim is the error of a statement that the database has ended to resolve a deadlock.
type deadlockVictim struct{ error }

func (d deadlockVictim) Unwrap() error { return d.error }
func (deadlockVictim) Is(target error) bool {
	return target == rm.ErrLockConflict || target == rm.ErrDeadlock
}

// markDeadlock lets callers retry a deadlock in the database as they do one of global locks.
func (c *Conn) markDeadlock(err error) error {
	if err == nil || !c.dialect.Classify(err).Is(dialect.Victim) {
		return err
	}
	if !c.source.BareDeadlockErrors {
		return deadlockVictim{err}
	}
	for c.dialect.Classify(errors.Unwrap(err)).Is(dialect.Victim) {
		err = errors.Unwrap(err)
	}
	return err
}

// clusterConflict is the error of a COMMIT that a cluster has refused, and that is proven to have had no effect. It also
// matches ErrOutcomeUnknown, by which programs have recognized it since before there was that proof.
type clusterConflict struct{ error }

func (c clusterConflict) Unwrap() error { return c.error }
func (clusterConflict) Is(target error) bool {
	return target == rm.ErrLockConflict || target == wrap.ErrOutcomeUnknown
}

// serializationFailure is an error of AT that errors.As also finds as the driver's.
type serializationFailure struct {
	error
	driver error
}

func (f serializationFailure) Unwrap() error      { return f.error }
func (f serializationFailure) As(target any) bool { return errors.As(f.driver, target) }

// markSerializationFailure lets callers retry an outdated snapshot as they do when the database finds one.
func (t *Tx) markSerializationFailure(err error) error {
	d, ok := t.conn.dialect.(dialect.SnapshotWriter)
	if !ok || t.state.Implicit() || !t.conn.session.KnowsOfSnapshot() || !errors.Is(err, answer.ErrWrong) {
		return err
	}
	return serializationFailure{err, d.SerializationFailure()}
}
