package xa

import (
	"errors"

	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/datasource/wrap"
)

// readOnlyEscapeError returns the error for a statement that may end a read-only transaction. It is refused because later
// statements could then write outside the global transaction.
func readOnlyEscapeError(verb string) error {
	return &sqlparse.Unsupported{Reason: verb + " in a read-only transaction inside a global one",
		Remedy: "begin the local transaction without ReadOnly, or run it outside of the global transaction"}
}

// Errors of branches and of Open. Match them with errors.Is.
var (
	// ErrMismatch, ErrMustRollBack and ErrOutcomeUnknown are shared by all modes. See package wrap for their meaning.
	ErrMismatch       = wrap.ErrMismatch
	ErrMustRollBack   = wrap.ErrMustRollBack
	ErrOutcomeUnknown = wrap.ErrOutcomeUnknown

	// ErrBranchTimeout means that the local transaction took longer than Config.BranchTimeout and was rolled back. Do
	// not retry it within this global transaction.
	ErrBranchTimeout = errors.New("the XA branch took too long and was rolled back")
	// ErrSelfDeadlock means that a statement was cancelled because it needs a lock that an earlier branch of its
	// global transaction holds until that transaction ends. A retry fails in the same way.
	ErrSelfDeadlock = errors.New("the statement waits for a lock of an earlier XA branch of its own global transaction; " +
		"change a row in one local transaction only, or use the mode AT")
	// ErrNotSupported means that the database cannot prepare transactions. The error's message says how to fix that.
	ErrNotSupported = errors.New("the database cannot take part by XA")
)
