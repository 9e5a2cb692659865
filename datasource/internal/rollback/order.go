package rollback

import (
	"context"
	"slices"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/internal/rowread"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/datasource/undo"
)

// Steps are undone in reverse order, with one exception. A deferred constraint lets a branch write a child row before
// its parent: it inserts article 70 of author 7, and then author 7. Deleting the author first would fire ON DELETE SET
// NULL on the article, which would then look dirty. So the steps that made such references are undone before the parent's.

// progress says how far the undo of a step has come.
type progress int

const (
	waiting progress = iota
	started          // The step's rows are being checked or written, or wait for the undo of their children.
	finished
)

// undoOnce undoes a step, unless it has already been undone out of order.
func (tx *transaction) undoOnce(ctx context.Context, s *step) error {
	if s.progress != waiting {
		return nil
	}
	s.progress = started
	if err := tx.undoStepAndRetryBlocked(ctx, s); err != nil {
		s.progress = waiting
		return err
	}
	s.progress = finished
	return nil
}

// unfinishedSteps returns the steps that have not been undone, in the order of phase one.
func (tx *transaction) unfinishedSteps() []*step {
	return slices.DeleteFunc(slices.Clone(tx.steps), func(s *step) bool { return s.progress == finished })
}

// undoEarlyChildren undoes the waiting steps that made child rows refer to parents, which are rows of the step s.
func (tx *transaction) undoEarlyChildren(ctx context.Context, s *step, parents image.Image, key schema.Reference) error {
	childSteps := slices.DeleteFunc(slices.Clone(tx.steps), func(c *step) bool { return c.progress != waiting || !isChildTable(key, c.table) })
	if !slices.ContainsFunc(childSteps, func(c *step) bool { return c.assignsReference(key) }) {
		return nil
	}
	first, err := tx.firstEarlyChild(ctx, s, parents, key, childSteps)
	if err != nil {
		return err
	}
	for _, c := range slices.Backward(childSteps[first:]) { // The steps of one table keep their order.
		if err := tx.undoOnce(ctx, c); err != nil {
			return err
		}
	}
	return tx.applySession(ctx, s.Entry)
}

// firstEarlyChild returns the index of the earliest of childSteps that gave a row its current reference to one of parents.
// It returns len(childSteps) if there is none.
func (tx *transaction) firstEarlyChild(ctx context.Context, s *step, parents image.Image, key schema.Reference, childSteps []*step) (int, error) {
	child := childSteps[0].table
	if len(child.PrimaryKey) == 0 { // Without a key, any of the steps may have inserted the rows.
		return 0, nil
	}
	unexplained, err := tx.Referring(ctx, s.table, parents, key, child, rowread.KeyColumns(child))
	if err != nil {
		return 0, err
	}
	first := len(childSteps)
	for i, c := range slices.Backward(childSteps) {
		if c.changedNothing() || !slices.ContainsFunc(key.Columns, c.changesColumn) {
			continue
		}
		var explained image.Image
		explained, unexplained, err = image.Split(child, unexplained, rowsOf(c.Entry))
		if err != nil {
			return 0, err
		}
		if len(explained.Rows) > 0 && c.assignsReference(key) {
			first = i
		}
	}
	return first, nil
}

// assignsReference reports whether the step's statement has set the columns of a foreign key. It is false for a change that
// a foreign key's action has made, which must be undone after its parent's change.
func (s *step) assignsReference(key schema.Reference) bool {
	isInsert := s.Kind == sqlparse.Insert && s.Extension != undo.CascadedKey
	return isInsert || slices.ContainsFunc(key.Columns, func(column string) bool { return slices.Contains(s.Set, column) })
}
