package rollback

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/internal/rowread"
	"github.com/qiao-tx/qiao/datasource/internal/undolog"
	"github.com/qiao-tx/qiao/datasource/meta"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/datasource/undo"
	"github.com/qiao-tx/qiao/datasource/wrap"
)

// transaction holds the state of one attempt to undo a record, which runs in one local transaction. It turns each entry
// of the record into a step, locks the rows of all steps, and then undoes the steps in reverse order. Try and Describe
// use it too, for parts of that work.
type transaction struct {
	rowread.Reader
	// restoration holds the database-specific statements and functions for restoring rows.
	restoration dialect.Restoration
	cache       *meta.Cache
	// batch is the same object as Session in a pipelined attempt, and nil otherwise.
	batch *batch
	// log gives access to the undo records of the global transaction xid. It is nil in a trial, whose entries do not
	// come from a record.
	log *undolog.Log
	xid string
	// optimistic is set if the attempt assumes that no constraint will be violated. It then omits the savepoints that
	// let a PostgreSQL transaction survive a violation, which saves round trips.
	optimistic bool
	// java is set if a Java service wrote the record.
	java bool
	// inUTC is set if the session's time zone is switched to UTC for this record.
	inUTC bool
	// trial is set if phase one is only testing whether the undo would work. See Try.
	trial bool
	// extraUpdates counts the extra row updates that triggerReplaces and compareRestored make.
	extraUpdates int
	outside      *outsideWriters

	// tables holds the tables that this transaction has checked, by schema, name and session.path.
	tables map[[3]string]checkedTable
	session
	// steps are in the order of phase one.
	steps []*step
	// blocked holds the rows that cannot be restored until rows of other steps have been restored.
	blocked []blockedRows
	written writeTracker
}

// step is an undo entry (the change of one table by one statement), adapted to the
// table's current definition. It has the rows before and after the change, called
// its images. Its Extension marks a special case: Keyless for an INSERT into a table
// without a key, and Debit for a counter change that is undone by adding the amount
// back.
type step struct {
	undo.Entry
	migration
	table *schema.Table
	// current holds the step's rows as they were last read from the database. It is nil before the first read.
	current *image.Image
	// initial holds the step's rows as they were before the rollback wrote anything. It is nil in a trial.
	initial  *image.Image
	progress progress
	// move is set only in the step that undoKeyChange builds.
	move *move
}

// rowsOf returns the image that has all rows and columns of an entry: the before image of a DELETE, and otherwise the
// after image.
func rowsOf(e undo.Entry) image.Image {
	if e.Kind == sqlparse.Delete {
		return e.Before
	}
	return e.After
}

// undoBranch reads and deletes the undo record of a branch, and restores its rows.
func (tx *transaction) undoBranch(ctx context.Context, b branch) error {
	record, err := tx.log.Take(ctx, tx.Session, b.key)
	if err != nil {
		return err
	}
	if record == nil {
		if !b.wouldSeeRecord {
			return errOtherDatabase
		}
		return nil // The branch never committed, or has already been undone.
	}
	tx.defaultsToUTF8 = b.hasOrigin || record.Java
	return tx.undoRecord(ctx, record)
}

// undoRecord prepares the session, locks the rows of all entries of a record, and then undoes the entries.
func (tx *transaction) undoRecord(ctx context.Context, record *undolog.Stored) (err error) {
	tx.java = record.Java
	tx.inUTC = record.InUTC()
	if !tx.optimistic {
		if err := tx.exec(ctx, tx.restoration.DeferConstraints); err != nil {
			return fmt.Errorf("defer the check of foreign keys: %w", err)
		}
	}
	if tx.inUTC {
		if err := tx.exec(ctx, tx.restoration.EnterUTC); err != nil {
			return fmt.Errorf("set the session's time zone: %w", err)
		}
		defer func() { err = wrap.Also(err, tx.exec(ctx, tx.restoration.LeaveUTC)) }()
	}

	// Lock tables and rows in the order of phase one, because competing writers use that order too. Locking a later
	// table early would deadlock with a writer that is waiting behind a migration of that table.
	for i, e := range record.Entries {
		s, err := tx.newStep(ctx, e, record.UTC[i])
		if err != nil {
			return err
		}
		tx.steps = append(tx.steps, s)
		if s.Extension != undo.Keyless && !s.changedNothing() {
			if err := tx.lockInitial(ctx, s); err != nil {
				return err
			}
		}
	}
	if tx.batch != nil {
		if err := tx.batch.checkPendingQueries(ctx); err != nil {
			return err
		}
	}
	return tx.undoSteps(ctx)
}

// lockInitial locks and reads the rows of a step before the rollback writes anything. In a batch, the read is deferred,
// and is sent together with the reads of the other steps.
func (tx *transaction) lockInitial(ctx context.Context, s *step) error {
	if tx.batch == nil {
		_, err := tx.lockRows(ctx, s)
		s.initial = s.current
		return err
	}
	keys, err := rowread.Keys(s.table, rowsOf(s.Entry))
	if err != nil {
		return err
	}
	lookup := tx.readerOf(s).LookupKeys(s.table, keys)
	tx.batch.deferQueries(lookup.Queries, func(answers [][][]any) error {
		current, err := lookup.Decode(answers)
		s.current = &current
		s.initial = &current
		return err
	})
	return nil
}

// readerOf returns a Reader that takes row locks just strong enough for the undo of a step.
func (tx *transaction) readerOf(s *step) rowread.Reader {
	if s.Kind == sqlparse.Insert {
		return tx.ForChange(s.table, nil) // nil stands for a delete, which is the undo of an INSERT
	}
	return tx.ForChange(s.table, s.Assigned())
}

// undoSteps undoes all steps in reverse order.
func (tx *transaction) undoSteps(ctx context.Context) error {
	mergeKeyless(tx.steps) // Let the inserts into a table without a key share their table scans.
	for _, s := range slices.Backward(tx.steps) {
		err := tx.undoOnce(ctx, s)
		if errors.Is(err, ErrDirty) && !tx.trial {
			tx.outside.changedOnlyMayHelp = !tx.outside.changedOnly && s.allowsChangedOnly()
			err = tx.withDifferences(ctx, tx.unfinishedSteps(), err)
		}
		if err != nil {
			return s.annotateError(err)
		}
	}
	return tx.breakCycle(ctx) // Write the rows that are still blocked, such as rows that reference each other.
}

// undoStepAndRetryBlocked undoes a step, and then retries the blocked rows of the steps that were undone before it.
func (tx *transaction) undoStepAndRetryBlocked(ctx context.Context, s *step) error {
	hadBlockedRows := len(tx.blocked) > 0
	err := tx.undoStep(ctx, s)
	if !hadBlockedRows {
		return err
	}
	if errors.Is(err, ErrDirty) || errors.Is(err, ErrHidden) {
		// A row that seems to be missing may be a blocked row that has not been restored yet.
		if err := tx.breakCycle(ctx); err != nil {
			return err
		}
		return tx.undoStep(ctx, s)
	}
	if err != nil {
		return err
	}
	return tx.retryBlocked(ctx)
}

// undoStep restores the rows of a step if they still equal its after image. Rows that violate a constraint are added to
// tx.blocked.
func (tx *transaction) undoStep(ctx context.Context, s *step) error {
	switch {
	case s.Extension == undo.Keyless:
		return tx.undoKeyless(ctx, s)
	case s.Extension == undo.NewKey:
		return tx.undoKeyChange(ctx, s)
	case s.ChangesKey(), s.changedNothing(): // The other entries of a key change are undone along with its NewKey entry.
		return nil
	}

	// Check that the rows need to be restored, and that restoring them is safe.
	current, err := tx.lockRows(ctx, s)
	if err != nil {
		return err
	}
	if err := tx.checkMissing(ctx, s, current); err != nil {
		return err
	}
	if s.Extension == undo.Debit {
		if err := tx.rebaseDebit(ctx, s, current); err != nil {
			return err
		}
	}
	undone, err := tx.alreadyUndone(ctx, s, current)
	if err != nil {
		return err
	}
	if undone {
		return nil
	}
	if err := tx.checkEffects(s); err != nil {
		return err
	}
	if err := tx.guardReferences(ctx, s, current); err != nil {
		return err
	}
	if s.Kind == sqlparse.Insert {
		return tx.restore(ctx, s, s.After.Rows)
	}
	return tx.restore(ctx, s, s.Before.Rows)
}

// restore writes the inverse of a step for the given rows, and verifies the result.
func (tx *transaction) restore(ctx context.Context, s *step, rows []image.Row) error {
	blocked, err := tx.write(ctx, s, rows)
	if err != nil {
		return err
	}
	if len(blocked.rows) == 0 && s.Kind == sqlparse.Update && hasSelfReferencingUpdateAction(s.table) {
		// Write the rows again, because restoring some rows has fired the ON UPDATE action and changed the references
		// of other rows.
		blocked, err = tx.write(ctx, s, rows)
		if err != nil {
			return err
		}
	}
	if len(blocked.rows) > 0 {
		tx.blocked = append(tx.blocked, blocked)
	}
	return tx.verify(ctx, s, rows, blocked.rows)
}

func (s *step) changedNothing() bool {
	altered, _, err := image.Altered(s.table, s.Before, s.After)
	return err == nil && len(altered.Rows) == 0 && len(s.Before.Rows) == len(s.After.Rows)
}

// lockRows locks the rows of a step and returns their current values. It reuses an earlier read unless the rollback may
// have changed the rows since.
func (tx *transaction) lockRows(ctx context.Context, s *step) (image.Image, error) {
	if err := tx.applySession(ctx, s.Entry); err != nil {
		return image.Image{}, err
	}
	if s.current == nil || tx.written.affects(s) {
		current, err := tx.readerOf(s).Current(ctx, s.table, rowsOf(s.Entry))
		if err != nil {
			return current, fmt.Errorf("read the current rows of table %s: %w", s.table.Name, err)
		}
		s.current = &current
	}
	return *s.current, s.checkKey(*s.current)
}

// alreadyUndone compares the current rows with the step's images. It returns false if they equal the after image, and
// true if they equal the before image. It returns ErrDirty if they equal neither image, or if checkUndone rejects them.
func (tx *transaction) alreadyUndone(ctx context.Context, s *step, current image.Image) (bool, error) {
	if tx.outside.changedOnly && s.allowsChangedOnly() {
		tx.adoptOtherColumns(s, current)
	}
	afterDifference, err := tx.compareUnstamped(ctx, s, s.After, current)
	if err != nil {
		return false, err
	}
	if afterDifference == nil {
		return false, nil // The rows equal the after image.
	}
	if s.mismatchErr != nil {
		return false, s.mismatchErr
	}
	difference, err := tx.compare(s, s.Before, current)
	if err != nil {
		return false, err
	}
	if difference == nil {
		return true, tx.checkUndone(s, current)
	}
	return false, s.dirtyError(afterDifference, current)
}

// dirtyError returns the DirtyError for a step's current rows. first is the first difference that was found.
func (s *step) dirtyError(first *image.Difference, current image.Image) error {
	rows, err := image.Story(s.table, s.Before, image.Untimed(s.table, s.After), current)
	if err != nil {
		return err
	}
	return &DirtyError{Difference: *first, Rows: strings.Join(rows, "\n")}
}

// compare returns the first difference between an image of the step and the rows that were found, or nil if they match.
// It ignores last-update timestamps, and allows for retyped columns and for the precision of Java's records.
func (tx *transaction) compare(s *step, expected, found image.Image) (*image.Difference, error) {
	expected = s.normalizeRetyped(image.Untimed(s.table, expected))
	found = s.normalizeRetyped(found)
	if tx.java && tx.restoration.LossyJava {
		return image.DiffAsJava(s.table, expected, found)
	}
	return image.Diff(s.table, expected, found)
}

// exec runs a statement without a result, or queues it in a batch. It does nothing if the statement is empty.
func (tx *transaction) exec(ctx context.Context, statement string) (err error) {
	switch {
	case statement == "":
	case tx.batch != nil:
		err = tx.batch.deferCommand(ctx, statement)
	default:
		_, err = tx.Session.Exec(ctx, statement)
	}
	return err
}
