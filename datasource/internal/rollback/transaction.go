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

// transaction is one attempt to undo a record.
type transaction struct {
	rowread.Reader
	how   dialect.Restoration
	cache *meta.Cache
	// batch is the Session if that is pipelined, and otherwise nil.
	batch *batch
	// log has the other records of the global transaction xid. It is nil where the entries come from no record.
	log *undolog.Log
	xid string
	// optimistic saves the round trips that let a transaction survive a violated constraint.
	optimistic bool
	// java means that a Java service wrote the record.
	java bool
	// inUTC means that the session is in UTC.
	inUTC bool
	// trial means that phase one only tries the undo.
	trial bool
	// probed counts the updates of triggerReplaces.
	probed  int
	outside *outsideWriters

	tables map[[3]string]checkedTable // by schema, name and path
	session
	// steps are in the order of phase one.
	steps []*step
	// blocked are rows that wait for those of other steps.
	blocked []blockedRows
	written written
}

// step is an entry, adapted to its table as that is now.
type step struct {
	undo.Entry
	migration
	table *schema.Table
	// current are its rows as they were when they were last read, or nil.
	current *image.Image
	// initial are its rows before the rollback wrote anything. It is nil in a trial.
	initial *image.Image
}

// rowsOf returns the image that has all rows and columns of an entry.
func rowsOf(e undo.Entry) image.Image {
	if e.Kind == sqlparse.Delete {
		return e.Before
	}
	return e.After
}

// undoBranch takes the record of a branch, and undoes it.
func (tx *transaction) undoBranch(ctx context.Context, b branch) error {
	record, err := tx.log.Take(ctx, tx.Session, b.key)
	if err == nil && record == nil && !b.wouldSeeRecord {
		return errOtherDatabase
	}
	if err != nil || record == nil {
		return err
	}
	tx.defaultsToUTF8 = b.hasOrigin || record.Java
	return tx.undoRecord(ctx, record)
}

func (tx *transaction) undoRecord(ctx context.Context, record *undolog.Stored) (err error) {
	tx.java, tx.inUTC = record.Java, record.InUTC()
	if !tx.optimistic {
		if err := tx.exec(ctx, tx.how.DeferConstraints); err != nil {
			return fmt.Errorf("defer the check of foreign keys: %w", err)
		}
	}
	if tx.inUTC {
		if err := tx.exec(ctx, tx.how.EnterUTC); err != nil {
			return fmt.Errorf("set the session's time zone: %w", err)
		}
		defer func() { err = wrap.Also(err, tx.exec(ctx, tx.how.LeaveUTC)) }()
	}
	// Tables and rows are locked in the order of phase one, which is also that of the writers who now compete for them.
	// Locking a later table early would deadlock with a writer that waits behind a migration of it.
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
		if err := tx.batch.settle(ctx); err != nil {
			return err
		}
	}
	return tx.undoSteps(ctx)
}

// lockInitial reads the rows of a step before anything is written. In a batch they arrive with those of the other steps.
func (tx *transaction) lockInitial(ctx context.Context, s *step) error {
	if tx.batch == nil {
		_, err := tx.lock(ctx, s)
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

// readerOf takes the locks that the undo of a step needs.
func (tx *transaction) readerOf(s *step) rowread.Reader {
	if s.Kind == sqlparse.Insert {
		return tx.ForChange(s.table, nil)
	}
	return tx.ForChange(s.table, s.Assigned())
}

// undoSteps undoes the last step first.
func (tx *transaction) undoSteps(ctx context.Context) error {
	mergeKeyless(tx.steps)
	for i, s := range slices.Backward(tx.steps) {
		waiting := len(tx.blocked) > 0
		err := tx.undoStep(ctx, s)
		if waiting && (errors.Is(err, ErrDirty) || errors.Is(err, ErrHidden)) { // a row that is missing may be a blocked one
			if err = tx.breakCycle(ctx); err == nil {
				err = tx.undoStep(ctx, s)
			}
		} else if waiting && err == nil {
			err = tx.retryBlocked(ctx)
		}
		if errors.Is(err, ErrDirty) && !tx.trial {
			tx.outside.otherColumns = !tx.outside.changedOnly && s.comparesInPart()
			err = tx.withDifferences(ctx, tx.steps[:i+1], err)
		}
		if err != nil {
			return s.explain(err)
		}
	}
	return tx.breakCycle(ctx)
}

// undoStep writes the rows back if they are as the statement left them.
func (tx *transaction) undoStep(ctx context.Context, s *step) error {
	if s.Extension == undo.Keyless {
		return tx.undoKeyless(ctx, s)
	}
	if s.changedNothing() {
		return nil
	}
	current, err := tx.lock(ctx, s)
	if err == nil {
		err = tx.checkMissing(ctx, s, current)
	}
	if err != nil {
		return err
	}
	if s.Extension == undo.Debit {
		if err := tx.rebaseDebit(ctx, s, current); err != nil {
			return err
		}
	}
	if undone, err := tx.alreadyUndone(ctx, s, current); err != nil || undone {
		return err
	}
	if err := tx.checkEffects(s); err != nil {
		return err
	}
	if err := tx.guardReferences(ctx, s, current); err != nil {
		return err
	}
	rows := s.Before.Rows
	if s.Kind == sqlparse.Insert {
		rows = s.After.Rows
	}
	blocked, err := tx.write(ctx, s, rows)
	if err == nil && len(blocked.rows) == 0 && s.Kind == sqlparse.Update && updatesItself(s.table) {
		blocked, err = tx.write(ctx, s, rows) // some rows lost their references while others got their values
	}
	if err != nil {
		return err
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

// lock returns the rows of a step as they are now.
func (tx *transaction) lock(ctx context.Context, s *step) (image.Image, error) {
	if err := tx.enter(ctx, s.Entry); err != nil {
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

// alreadyUndone reports whether the rows equal the before image instead of the after image. If they equal neither, or
// checkUndone objects, the error is ErrDirty.
func (tx *transaction) alreadyUndone(ctx context.Context, s *step, current image.Image) (bool, error) {
	if tx.outside.changedOnly && s.comparesInPart() {
		tx.adoptOtherColumns(s, current)
	}
	dirty, err := tx.compareUnstamped(ctx, s, s.After, current)
	if err != nil || dirty == nil {
		return false, err
	}
	if s.doubt != nil {
		return false, s.doubt
	}
	if difference, err := tx.compare(s, s.Before, current); err != nil {
		return false, err
	} else if difference == nil {
		return true, tx.checkUndone(s, current)
	}
	return false, s.dirtyError(dirty, current)
}

func (s *step) dirtyError(first *image.Difference, current image.Image) error {
	rows, err := image.Story(s.table, s.Before, image.Untimed(s.table, s.After), current)
	if err != nil {
		return err
	}
	return &DirtyError{*first, strings.Join(rows, "\n")}
}

// compare returns nil if the rows that were found are as an image of the step expects.
func (tx *transaction) compare(s *step, expected, found image.Image) (*image.Difference, error) {
	expected, found = s.comparable(image.Untimed(s.table, expected)), s.comparable(found)
	if tx.java && tx.how.LossyJava {
		return image.DiffAsJava(s.table, expected, found)
	}
	return image.Diff(s.table, expected, found)
}

// exec runs a statement unless it is empty.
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
