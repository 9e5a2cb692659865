package at

import (
	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/internal/exec"
	"github.com/qiao-tx/qiao/datasource/internal/plan"
	"github.com/qiao-tx/qiao/datasource/internal/rollback"
	"github.com/qiao-tx/qiao/datasource/wrap"
)

// Errors of statements and transactions. Match them with errors.Is. Retrying does not help, unless the error's comment
// says so.
var (
	// ErrMismatch means that the statement's context carries a global transaction, but its local transaction was begun
	// outside of any global transaction, or in a different one.
	ErrMismatch = wrap.ErrMismatch
	// ErrMustRollBack means that the local transaction cannot commit. Either an earlier statement made changes that AT
	// could not record, or the database has aborted the transaction.
	ErrMustRollBack = wrap.ErrMustRollBack
	// ErrRowsMoved means that the statement changed different rows than AT had read beforehand, because another session
	// changed them in between. The whole local transaction may be tried again.
	ErrRowsMoved = exec.ErrRowsMoved
	// ErrPrimaryKeyChanged means that the statement changes primary keys to values that AT cannot know.
	ErrPrimaryKeyChanged = plan.ErrPrimaryKeyChanged
	// ErrKeyUnknown means that the primary key of an inserted row cannot be determined.
	ErrKeyUnknown = plan.ErrKeyUnknown
	// ErrOutcomeUnknown means that the connection broke during COMMIT, so the change may or may not have been
	// committed. If it was, a rollback of the global transaction undoes it.
	ErrOutcomeUnknown = wrap.ErrOutcomeUnknown
	// ErrNoUndoTable means that the database lacks the tables that AT needs.
	ErrNoUndoTable = dialect.ErrNoUndoTable
	// ErrInMemory means that the database is in memory, so its undo records would be lost when its connection closes.
	ErrInMemory = dialect.ErrInMemory
	// ErrDirty means that rows were changed outside global transactions, so a rollback must not overwrite them. The
	// error is a *DirtyError.
	ErrDirty = rollback.ErrDirty
)

// DirtyError is the error of a rollback that has stopped, because it would have overwritten another writer's change. It
// matches [ErrDirty]. The fields are:
//
//   - Difference describes one changed value by its Table, its row's Key (such as "id=5"), its Column, and the Expected
//     and Found values. Column is empty if the whole row is missing or unexpected.
//   - Rows has a line for each dirty row, with its values before the global transaction, after it, and now.
type DirtyError = rollback.DirtyError
