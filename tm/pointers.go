package tm

import (
	"errors"

	"github.com/qiao-tx/qiao/internal/errdoc"
)

// entries are the entries of the error reference that errors point to. Errors that forbid a retry come first. Then a
// cause comes before its effect: a mismatch, for example, also matches ErrRolledBack.
var entries = errdoc.Table{
	{Sentinel: ErrCommitted, Entry: errdoc.Committed},
	{Sentinel: ErrHeuristic, Entry: errdoc.Heuristic},
	{Sentinel: ErrOutcomeUnknown, Entry: errdoc.OutcomeUnknown},
	{Sentinel: ErrMismatch, Entry: errdoc.BranchMismatch},
	{Sentinel: ErrHiddenError, Entry: errdoc.HiddenError},
	{Sentinel: ErrDeadlock, Entry: errdoc.Deadlock},
	{Sentinel: ErrLockConflict, Entry: errdoc.LockConflict},
	{Sentinel: ErrTimedOut, Entry: errdoc.TimedOut},
	{Sentinel: ErrUnavailable, Entry: errdoc.Unavailable},
	{Sentinel: ErrRefused, Entry: errdoc.Refused},
	{Sentinel: ErrRollbackOnly, Entry: errdoc.RollbackOnly},
	{Sentinel: ErrRolledBack, Entry: errdoc.RolledBack},
}

// withPointer ends an error of this package with a pointer to the error reference. Do not pass it the error of Run's
// function, which callers may compare with ==.
func withPointer(err error) error {
	if _, ok := err.(*Outcome); ok { // it prints the pointer itself, so that type assertions work
		return err
	}
	return entries.Wrap(err)
}

// join is errors.Join for an error that the application gets. The result has one pointer, even if several parts have one.
func join(errs ...error) error { return withPointer(errors.Join(errs...)) }
