package rollback

import (
	"errors"
	"fmt"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/schema"
)

// ErrDirty means that the branch's rows were changed outside of global transactions after phase one, so the rollback
// would overwrite that change. The actual error is a *DirtyError.
var ErrDirty = errors.New("the rows were changed by others")

// DirtyError describes the rows that stopped a rollback because another writer had changed them.
type DirtyError struct {
	// Difference is the first mismatch that was found.
	Difference image.Difference
	// Rows has one line for each dirty row, with its values before the global transaction, after it, and now.
	Rows string
}

func (e *DirtyError) Error() string {
	text := fmt.Sprintf("%v since the global transaction changed them, so it does not overwrite them: %s", ErrDirty, &e.Difference)
	if e.Rows == "" {
		return text
	}
	return text + "\n" + e.Rows
}

// Is makes errors.Is(err, ErrDirty) true.
func (e *DirtyError) Is(target error) bool { return target == ErrDirty }

// ErrHidden means that row-level security keeps the rollback from seeing or changing its rows. The rollback is retried,
// because another service may be able to see the rows, or the permission may be restored.
var ErrHidden = errors.New("row-level security hides rows from the rollback, or keeps it from changing them")

// hiddenRowsError returns an ErrHidden that names the table.
func hiddenRowsError(table *schema.Table) error {
	return fmt.Errorf("table %s: %w", table.Name, ErrHidden)
}

// errSchemaMismatch means that the table's definition differs from the recorded one in a way that makes the undo unsafe,
// for example by a new trigger. The rollback is not retried automatically: a retry might reach a process of an older
// release, which would report success.
var errSchemaMismatch = errors.New("the undo record does not account for the table's definition")

// schemaMismatchError returns an errSchemaMismatch for the table of a step. finding describes the problem, and remedy says how an
// operator can fix it.
func schemaMismatchError(s *step, finding, remedy string) error {
	return fmt.Errorf("%w: table %s %s: %s, then retry the rollback; or restore the rows by hand and resolve the transaction",
		errSchemaMismatch, s.table.Name, finding, remedy)
}
