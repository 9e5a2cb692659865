package strategy

import (
	"context"
	"slices"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// With a deferred foreign key, a transaction can delete a parent row, and then update another parent to take over the
// referenced value. The children of the deleted row, called orphans here, then belong to the updated row. Undoing that
// UPDATE would wrongly change them too, through ON UPDATE CASCADE.
//
// A rollback cannot distinguish orphans from children that were added later and should follow their parent. So phase
// one records in the undo entry that there were no orphans.

// noteOrphans must be called before a statement updates rows of table. If the transaction has deleted rows of that
// table, it checks whether any rows still refer to them. If none do, it makes the recorder store that fact.
func (s *Step) noteOrphans(ctx context.Context, table *schema.Table, cascades []schema.Reference) error {
	keys := slices.DeleteFunc(slices.Clone(cascades), func(key schema.Reference) bool { return !key.CascadesToOrphans() })
	if len(keys) == 0 {
		return nil
	}
	var deleted image.Image
	for _, change := range s.Journal.Changes() {
		if change.Kind == sqlparse.Delete && !change.ChangesKey() && change.Table.FullName() == table.FullName() {
			deleted.Rows = append(deleted.Rows, change.Before.Rows...)
		}
	}
	if len(deleted.Rows) == 0 {
		return nil
	}

	referenced, err := s.referenceReader().Referenced(ctx, table, deleted, keys)
	s.recorder.WithoutOrphans = nil
	if err != nil {
		return err
	}
	if len(referenced) == 0 {
		s.recorder.WithoutOrphans = table
	}
	return nil
}
