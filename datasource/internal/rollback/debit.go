package rollback

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/internal/counter"
	"github.com/qiao-tx/qiao/datasource/undo"
)

// rebaseDebit turns a debit into an ordinary step that adds its amounts to the current, locked rows.
func (tx *transaction) rebaseDebit(ctx context.Context, s *step, current image.Image) (err error) {
	counters, timestamps := counter.Columns(s.table, s.Entry)
	// Only its own after image shows that a migrated column is the same, and in the same unit.
	if s.doubt != nil || !tx.how.RetypeKeepsUnit && slices.ContainsFunc(counters, s.isRetyped) {
		left := mapFields(s.After, func(f image.Field) image.Field {
			if !f.Key && !slices.Contains(counters, f.Name) {
				f.Name = ""
			}
			return f
		})
		if difference, err := tx.compare(s, left, current); err != nil || difference != nil {
			return cmp.Or(err, s.doubt, unaccounted(s, "has a counter with a new type and a new value", formerType))
		}
	}
	restore := false
	if len(timestamps) > 0 {
		if restore, err = tx.wroteEarlier(ctx, s); err != nil {
			return err
		}
	}
	if s.Entry, err = counter.Rebase(s.table, s.Entry, current, restore); err != nil {
		difference, _ := tx.compare(s, s.After, current)
		return &DirtyError{Difference: *cmp.Or(difference, &image.Difference{Table: s.table.Name}), Rows: err.Error()}
	}
	return nil
}

// wroteEarlier reports whether the global transaction may have changed a debited row before, under an exclusive lock.
// The undo of that change would take the debit's timestamps for a dirty write.
func (tx *transaction) wroteEarlier(ctx context.Context, debit *step) (bool, error) {
	for _, s := range tx.steps {
		if s == debit {
			break
		}
		if debit.follows(s.Entry, false) {
			return true, nil
		}
	}
	if tx.log == nil {
		return true, nil
	}
	if err := tx.enter(ctx, undo.Entry{}); err != nil { // the statement's role may not read undo_log
		return false, err
	}
	// Later branches have been undone.
	records, complete, err := tx.log.Remaining(ctx, tx.Session, tx.xid)
	if err = cmp.Or(err, tx.enter(ctx, debit.Entry)); err != nil {
		return false, fmt.Errorf("look for earlier changes of table %s: %w", debit.table.Name, err)
	}
	for _, r := range records {
		if slices.ContainsFunc(r.Entries, func(e undo.Entry) bool { return debit.follows(e, r.Java) }) {
			return true, nil
		}
	}
	return !complete, nil
}

// follows reports whether an ordinary entry may have rows of the step. Java's keys may have other types than ours.
func (s *step) follows(e undo.Entry, java bool) bool {
	t, name := s.table, e.After.Table
	name = strings.Trim(name[strings.LastIndexByte(name, '.')+1:], "`\"")
	if e.Extension == undo.Debit || !strings.EqualFold(name, t.Name) && !t.Partitioned && t.Root == "" {
		return false
	}
	common, _, err := image.Split(t, s.After, e.After)
	return java || err != nil || len(common.Rows) > 0
}
