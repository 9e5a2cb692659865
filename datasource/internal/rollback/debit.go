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

// rebaseDebit converts a debit into an ordinary step. A step is the undo of one
// statement's change to one table, with the rows before and after it (its images). A
// debit is an update of a counter column, such as stock = stock - 3, under a shared
// global lock. Other transactions may have changed the counter since, so the before
// image cannot be written back. Instead, the converted step adds the debited amounts
// to the current rows, which the caller has locked.
func (tx *transaction) rebaseDebit(ctx context.Context, s *step, current image.Image) (err error) {
	counters, timestamps := counter.Columns(s.table, s.Entry)
	// A migration may have replaced a counter column (s.mismatchErr is then set), or
	// changed its type and so perhaps its unit. The only proof that it has not is
	// that the counter still equals the after image.
	if s.mismatchErr != nil || (!tx.restoration.RetypeKeepsUnit && slices.ContainsFunc(counters, s.isRetyped)) {
		expected := mapFields(s.After, func(f image.Field) image.Field {
			if !f.Key && !slices.Contains(counters, f.Name) {
				f.Name = "" // mapFields drops the field
			}
			return f
		})
		difference, err := tx.compare(s, expected, current)
		if err != nil {
			return err
		}
		if difference != nil {
			return cmp.Or(s.mismatchErr, schemaMismatchError(s, "has a counter with a new type and a new value", formerTypeRemedy))
		}
	}

	restoreTimestamps := false
	if len(timestamps) > 0 {
		restoreTimestamps, err = tx.wroteEarlier(ctx, s)
		if err != nil {
			return err
		}
	}
	s.Entry, err = counter.Rebase(s.table, s.Entry, current, restoreTimestamps)
	if err != nil {
		difference, _ := tx.compare(s, s.After, current)
		if difference == nil {
			difference = &image.Difference{Table: s.table.Name}
		}
		return &DirtyError{Difference: *difference, Rows: err.Error()}
	}
	return nil
}

// wroteEarlier reports whether the global transaction may have changed a debited row earlier, under an exclusive lock.
// If so, the timestamps that the debit set must be restored too. Otherwise the undo of the earlier change would mistake
// them for a dirty write.
func (tx *transaction) wroteEarlier(ctx context.Context, debit *step) (bool, error) {
	for _, s := range tx.steps {
		if s == debit {
			break
		}
		if debit.mayOverlap(s.Entry, false /* java */) {
			return true, nil
		}
	}
	if tx.log == nil { // Phase one is only testing the undo, and has no undo log to read.
		return true, nil
	}
	if err := tx.applySession(ctx, undo.Entry{}); err != nil { // the statement's role may not read undo_log
		return false, err
	}
	// Later branches have been undone already, so the remaining records belong to earlier branches.
	records, complete, err := tx.log.Remaining(ctx, tx.Session, tx.xid)
	sessionErr := tx.applySession(ctx, debit.Entry) // Switch back to the statement's role, even if the read has failed.
	err = cmp.Or(err, sessionErr)
	if err != nil {
		return false, fmt.Errorf("look for earlier changes of table %s: %w", debit.table.Name, err)
	}
	for _, r := range records {
		if slices.ContainsFunc(r.Entries, func(e undo.Entry) bool { return debit.mayOverlap(e, r.Java) }) {
			return true, nil
		}
	}
	return !complete, nil
}

// mayOverlap reports whether e is an ordinary entry (not a debit) that may have changed any of the step's rows. java is
// set if a Java service wrote e. Java's key values may have different types from ours, so its rows are assumed to
// overlap if the table matches.
func (s *step) mayOverlap(e undo.Entry, java bool) bool {
	if e.Extension == undo.Debit {
		return false
	}
	t := s.table
	name := e.After.Table
	name = strings.Trim(name[strings.LastIndexByte(name, '.')+1:], "`\"") // remove the schema and the quotes
	mayHaveOtherName := t.Partitioned || t.Root != ""                     // the rows of a partitioned table are also reachable under other names
	if !strings.EqualFold(name, t.Name) && !mayHaveOtherName {
		return false
	}
	common, _, err := image.Split(t, s.After, e.After)
	return java || err != nil || len(common.Rows) > 0
}
