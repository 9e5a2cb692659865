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

// ownBranchRemedy is the advice for a statement that needs rows of another branch of its global transaction.
const ownBranchRemedy = "if a call was repeated, do not retry it inside the transaction; " +
	"otherwise use these rows in one function or handler only, or use the mode AT"

// Errors of branches and of Open. Match them with errors.Is.
var (
	// ErrMismatch, ErrMustRollBack and ErrOutcomeUnknown are shared by all modes. See package wrap for their meaning.
	ErrMismatch       = wrap.ErrMismatch
	ErrMustRollBack   = wrap.ErrMustRollBack
	ErrOutcomeUnknown = wrap.ErrOutcomeUnknown

	// ErrBranchTimeout means that the local transaction took longer than Config.BranchTimeout and was rolled back. Do
	// not retry it within this global transaction.
	ErrBranchTimeout = errors.New("the XA branch took too long and was rolled back")
	// ErrSelfDeadlock means that a statement needs rows that another branch of its global transaction has changed or
	// locked. The database hides that branch's writes, and keeps its locks, until the transaction ends. A retry fails in
	// the same way.
	ErrSelfDeadlock = errors.New("the statement needs rows of an earlier XA branch of its own global transaction; " + ownBranchRemedy)
	// ErrNotSupported means that the database cannot prepare transactions. The error's message says how to fix that.
	ErrNotSupported = errors.New("the database cannot take part by XA")
)
