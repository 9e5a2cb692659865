package at

import (
	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/internal/exec"
	"github.com/qiao-tx/qiao/datasource/internal/plan"
	"github.com/qiao-tx/qiao/datasource/internal/rollback"
	"github.com/qiao-tx/qiao/datasource/wrap"
)

// Errors of statements and transactions. Match them with errors.Is. None is
// worth a retry by itself, unless it says so.
var (
	// ErrMismatch means that the statement's context carries a global transaction, and the local transaction it runs
	// in was begun outside of it or in another.
	ErrMismatch = wrap.ErrMismatch
	// ErrMustRollBack means that an earlier statement of the local transaction left changes without an image, or the
	// database gave the transaction up.
	ErrMustRollBack = wrap.ErrMustRollBack
	// ErrRowsMoved means that the statement changed other rows than its image showed, because another session changed
	// them in between. The whole local transaction may be tried again.
	ErrRowsMoved = exec.ErrRowsMoved
	// ErrPrimaryKeyChanged means that the statement assigns a primary key column.
	ErrPrimaryKeyChanged = plan.ErrPrimaryKeyChanged
	// ErrKeyUnknown means that the primary key of an inserted row cannot be determined.
	ErrKeyUnknown = plan.ErrKeyUnknown
	// ErrOutcomeUnknown means that the connection broke during COMMIT. If the global transaction rolls back, the
	// change is undone if there is one.
	ErrOutcomeUnknown = wrap.ErrOutcomeUnknown
	// ErrNoUndoTable means that the database lacks the tables that AT needs.
	ErrNoUndoTable = dialect.ErrNoUndoTable
	// ErrInMemory means that the database is in memory, so its undo records would die with its connection.
	ErrInMemory = dialect.ErrInMemory
	// ErrDirty means that rows were changed outside global transactions, so a rollback must not overwrite them. The
	// error is a *DirtyError.
	ErrDirty = rollback.ErrDirty
)

// DirtyError is the error of a rollback that has stopped, because it would have overwritten somebody else's change. It
// matches [ErrDirty]. The fields are:
//
//   - Difference describes one changed value by its Table, its row's Key (such as "id=5"), its Column, and the Expected
//     and Found values. Column is empty if the whole row is missing or unexpected.
//   - Rows has a line for each dirty row, with its values before the global transaction, after it, and now.
type DirtyError = rollback.DirtyError
