package rollback

import (
	"errors"
	"fmt"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/schema"
)

// ErrDirty means that rows were changed outside global transactions. The error is a *DirtyError.
var ErrDirty = errors.New("the rows were changed by others")

// DirtyError is the evidence of a rollback that would have overwritten somebody else's change.
type DirtyError struct {
	Difference image.Difference
	// Rows has a line for each such row, with its values before the global transaction, after it, and now.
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

// ErrHidden is retried: another service may see the rows, or the permission may come back.
var ErrHidden = errors.New("row-level security hides rows from the rollback, or keeps it from changing them")

func hidden(table *schema.Table) error { return fmt.Errorf("table %s: %w", table.Name, ErrHidden) }

// errUnaccounted is final: a retry might reach an older process, which would report success.
var errUnaccounted = errors.New("the undo record does not account for the table's definition")

func unaccounted(s *step, finding, remedy string) error {
	return fmt.Errorf("%w: table %s %s: %s, then retry the rollback; or restore the rows by hand and resolve the transaction",
		errUnaccounted, s.table.Name, finding, remedy)
}
