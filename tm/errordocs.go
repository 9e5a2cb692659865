package tm

import (
	"errors"

	"github.com/qiao-tx/qiao/internal/errdoc"
)

// errorDocs maps sentinel errors to their entries in the manual's error reference. An error message ends with a link to
// the first entry that matches, so the order matters. Errors that forbid a retry come first. After them, a cause comes
// before its effect: a mismatch, for example, also matches ErrRolledBack.
var errorDocs = errdoc.Table{
	{Sentinel: ErrCommitted, Entry: errdoc.Committed},
	{Sentinel: ErrHeuristic, Entry: errdoc.Heuristic},
	{Sentinel: ErrOutcomeUnknown, Entry: errdoc.OutcomeUnknown},
	{Sentinel: ErrRepeatedCall, Entry: errdoc.RepeatedCall},
	{Sentinel: ErrMismatch, Entry: errdoc.BranchMismatch},
	{Sentinel: ErrHiddenError, Entry: errdoc.HiddenError},
	{Sentinel: ErrCannotValidate, Entry: errdoc.CannotValidate},
	{Sentinel: ErrDeadlock, Entry: errdoc.Deadlock},
	{Sentinel: ErrLockConflict, Entry: errdoc.LockConflict},
	{Sentinel: ErrTimedOut, Entry: errdoc.TimedOut},
	{Sentinel: ErrUnavailable, Entry: errdoc.Unavailable},
	{Sentinel: ErrRefused, Entry: errdoc.Refused},
	{Sentinel: ErrRollbackOnly, Entry: errdoc.RollbackOnly},
	{Sentinel: ErrRolledBack, Entry: errdoc.RolledBack},
}

// withDocLink appends a link to the error reference to the message of an error from this package. Do not pass it the
// error of Run's function, because callers may compare that error with ==.
func withDocLink(err error) error {
	if _, ok := err.(*Outcome); ok {
		// Outcome.Error adds the link itself. Leave the error unwrapped, so that type assertions work.
		return err
	}
	return errorDocs.Wrap(err)
}

// joinErrors combines errors for the application, like errors.Join. The message has only one link to the error
// reference, even if several of the errors have one.
func joinErrors(errs ...error) error { return withDocLink(errors.Join(errs...)) }
