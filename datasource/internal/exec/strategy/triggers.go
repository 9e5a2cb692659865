package strategy

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/internal/exec/attempt"
	"github.com/qiao-tx/qiao/datasource/internal/exec/session"
	"github.com/qiao-tx/qiao/datasource/internal/plan"
	"github.com/qiao-tx/qiao/datasource/internal/rollback"
	"github.com/qiao-tx/qiao/datasource/meta"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// withTriggerChecks runs the strategy of a write. It then refuses the write if
// triggers or row-level security policies would prevent a rollback from undoing it.
//
// A rollback restores only the rows in the statement's images, which are its changed
// rows before and after. It does so with ordinary SQL, which fires triggers and is
// subject to policies. So there are two checks. The server's counts of written rows
// reveal changes outside of the images. And where triggers or policies could
// interfere, AT tries the undo inside a savepoint, which is called a trial.
//
// If the plan already shows that risk, a savepoint is set first, so that the transaction can continue after a refusal.
func withTriggerChecks(ctx context.Context, s *Step) (result session.Result, err error) {
	var checkpoint *attempt.Checkpoint
	// OneWay means that policies may allow the change but forbid its undo. An
	// autocommit statement (Single) needs no savepoint, because a refusal rolls its
	// whole transaction back.
	if (s.FiresTriggers() || s.OneWay()) && !s.State.Single() {
		checkpoint, err = s.Mark(ctx, "qiao_triggers")
		if err != nil {
			return result, err
		}
	}

	s.countsWrites = s.HidesWrites() // The user may be unable to see the table's triggers or foreign keys.
	result, err = retryOnLateRows(ctx, s, runStrategy)
	if err != nil {
		return result, err
	}

	if err := s.CheckUnseen(ctx); err != nil { // This comes before the trial, whose writes the server counts too.
		return result, err
	}
	err = checkUndoPossible(ctx, s)
	if checkpoint == nil {
		return result, err
	}
	if err == nil {
		return result, checkpoint.Release(ctx)
	}
	if plan.IsRefusal(err) {
		_ = checkpoint.Rewind(ctx) // If the rewind fails, Changed stays set, which fails the transaction.
	}
	return result, err
}

// checkUndoPossible refuses a statement that has just run if it has changed hidden rows, or if a trial of its
// rollback fails.
func checkUndoPossible(ctx context.Context, s *Step) error {
	hiddenErr := checkHiddenWrites(s)
	securedErr := checkSecured(ctx, s)
	if err := cmp.Or(hiddenErr, securedErr); err != nil {
		return err
	}
	if slices.ContainsFunc(s.Changes(), func(c rollback.Change) bool { return needsTrial(s, c) }) {
		return tryUndo(ctx, s)
	}
	return nil
}

// needsTrial reports whether the undo of a change might fire a trigger or violate a policy, so that tryUndo must test
// it.
//
// The user may lack the privilege to see a table's triggers. A column that changed although the statement did not
// assign it is then taken as evidence of a hidden trigger.
func needsTrial(s *Step, c rollback.Change) bool {
	if s.policiesMayForbid() {
		return true
	}
	unexplained := func(column string) bool { return isUnexplainedChange(s, c.Table, column) }
	return slices.ContainsFunc(c.Table.Triggers, func(trigger schema.Trigger) bool {
		if c.ChangesKey() { // The undo is an UPDATE, which may move the row to another partition.
			return trigger.Update || trigger.Name == schema.Unseen || c.Table.Partitioned
		}
		switch c.Kind {
		case sqlparse.Update:
			// A trigger named schema.Unseen stands for any triggers that the user
			// cannot see.
			return trigger.Update || (trigger.Name == schema.Unseen && slices.ContainsFunc(c.Assigned(), unexplained))
		case sqlparse.Insert: // the undo is a DELETE; a Local trigger uses only its own row
			return trigger.Delete || (trigger.Insert && !trigger.Local)
		case sqlparse.Delete: // the undo is an INSERT
			return trigger.Insert
		default:
			return false
		}
	})
}

// isUnexplainedChange reports whether the statement updates table without assigning the named column, so that a
// change of the column suggests a trigger. It is false for columns that hold a time.
func isUnexplainedChange(s *Step, table *schema.Table, name string) bool {
	if column, _ := table.Column(name); column.HoldsTime() {
		return false
	}
	isColumn := func(assigned string) bool { return strings.EqualFold(assigned, name) }
	return slices.ContainsFunc(s.Targets, func(t plan.Target) bool {
		return t.Table == table && t.Updated() != nil && !slices.ContainsFunc(t.Updated(), isColumn)
	})
}

// tryUndo tests whether the statement can be rolled back. It sets a savepoint, undoes the changes as phase two would,
// and rolls back to the savepoint. If the undo fails, it returns a refusal that names the triggers or policies
// responsible.
func tryUndo(ctx context.Context, s *Step) error {
	checkpoint, err := s.Mark(ctx, "qiao_trial")
	if err != nil {
		return err
	}
	probed := 0 // the number of additional rows that the trial itself writes
	written, failure := s.countWritesDuring(ctx, func() (err error) {
		probed, err = rollback.Try(ctx, s.dialect, s.Session, s.Changes())
		if deniedByPolicy(s, err) && s.recorder.Path != "" {
			err = tryAsOwnRole(ctx, s, checkpoint)
		}
		return err
	})
	if s.dialect.Classify(failure).Is(dialect.Deadlock) {
		_ = checkpoint.Rewind(ctx) // This may fail, because the server may have ended the transaction.
		return failure
	}
	if err := checkpoint.Discard(ctx); err != nil {
		return cmp.Or(failure, err)
	}

	if failure != nil {
		return explainFailedTrial(s, failure)
	}
	imaged, _ := countImagedRows(s)
	if written.Statements > 0 && written.Rows > imaged+probed { // a trigger has written other rows during the undo
		return hiddenWritesRefusal(s)
	}
	return nil
}

// explainFailedTrial returns the error for a trial rollback that has failed. If policies or triggers may be
// responsible, it is a refusal that names them.
func explainFailedTrial(s *Step, failure error) error {
	if deniedByPolicy(s, failure) {
		return sqlparse.Refuse(fmt.Sprintf("table %s: a trial shows that this role could not roll the statement back: %v", s.Targets[0].Table.Name, failure),
			"let the row-level security policies allow the opposite change of these rows, or use a role with BYPASSRLS for this data source")
	}

	var names []string
	for _, c := range s.Changes() {
		for _, r := range c.Table.Triggers {
			if r.Name == schema.Unseen {
				r.Name = "that this user cannot see without the TRIGGER privilege"
			}
			names = append(names, r.Name)
		}
	}
	if len(names) == 0 {
		return fmt.Errorf("try the rollback: %w", failure)
	}
	slices.Sort(names)
	return sqlparse.Refuse(fmt.Sprintf("table %s: a rollback would fire the trigger %s, and a trial shows that it would not restore the rows: %v",
		s.Targets[0].Table.Name, strings.Join(slices.Compact(names), " or "), failure),
		"if the trigger derives a column, fill that in for existing rows first; otherwise do its work in the program")
}

// deniedByPolicy reports whether a trial rollback failed with err because of row-level security.
func deniedByPolicy(s *Step, err error) bool {
	class := s.dialect.Classify(err)
	// SET NULL can make a row invisible to the session. The row is then recorded as deleted, and the undo collides with
	// it when it tries to insert it again.
	rowBecameHidden := len(s.secured) > 0 && (class.Is(dialect.Duplicate) || errors.Is(err, rollback.ErrDirty))
	denied := s.policiesMayForbid() && class.Is(dialect.Denied)
	return errors.Is(err, rollback.ErrHidden) || denied || rowBecameHidden
}

// tryAsOwnRole repeats a trial rollback under the data source's own role, instead of the role that the application has
// set. The data source's role may own the table, and so bypass its policies. The role is also stored in the changes, so
// that the real rollback uses it.
func tryAsOwnRole(ctx context.Context, s *Step, beforeTrial *attempt.Checkpoint) error {
	if err := beforeTrial.Rewind(ctx); err != nil {
		return err
	}
	d := s.dialect.(dialect.SessionSwitcher)
	originalChanges := slices.Clone(s.Changes())
	path, err := d.Switch(ctx, s.Session, s.recorder.Path, map[string]string{"role": originalChanges[0].Session["role"]}, nil)
	if err != nil {
		return err
	}
	for i, c := range originalChanges {
		s.Changes()[i].Session = d.Recorded(path, c.Table)
	}
	_, err = rollback.Try(ctx, s.dialect, s.Session, originalChanges)
	return err
}

// countWritesDuring calls work. If the statement may fire hidden triggers, it also returns the server's counts of the writes
// made during the call.
func (s *Step) countWritesDuring(ctx context.Context, work func() error) (dialect.Writes, error) {
	if !s.countsWrites {
		return dialect.Writes{}, work()
	}
	return s.Session.CountWrites(ctx, func() error {
		err := work()
		s.Changed = s.Changed || err == nil
		return err
	})
}

// countImagedRows returns the number of rows in the statement's images, and how many of them existed before the statement.
func countImagedRows(s *Step) (all, existing int) {
	for _, c := range s.Changes() {
		if c.RepeatsRows() {
			continue
		}
		all += max(len(c.Before.Rows), len(c.After.Rows))
		existing += len(c.Before.Rows)
	}
	return all, existing
}

// checkHiddenWrites refuses the statement if the server counted more written rows than the images contain, because of a
// trigger or foreign key that the user cannot see.
//
// The counters also include writes to temporary tables, which are harmless. So extra rows are attributed to a trigger
// only if a trigger ran a writing statement, and to a foreign key only if a foreign key could have acted.
func checkHiddenWrites(s *Step) error {
	_, existing := countImagedRows(s)
	mayCascade := func(t plan.Target) bool {
		return meta.NeedOf(t.Table, t.Updated() == nil, t.Updated()) == meta.NeedReferences
	}
	countsCascades := s.caps.CountsCascades && existing > 0 && slices.ContainsFunc(s.Targets, mayCascade)

	written := s.Written
	byTrigger := written.Statements > 0 && written.Rows > minWrittenRows(s)
	byForeignKey := countsCascades && written.Rows-written.Inserted > existing
	if byTrigger || byForeignKey {
		return hiddenWritesRefusal(s)
	}
	return nil
}

// minWrittenRows returns the minimum number of written rows that the server counts for the statement itself. The server
// may omit rows that kept their values, and rows changed by cascades. If these were included here, a trigger's writes
// could be mistaken for them.
func minWrittenRows(s *Step) (n int) {
	for _, c := range s.Changes() {
		if c.RepeatsRows() || !slices.ContainsFunc(s.Targets, func(t plan.Target) bool { return t.Table.Name == c.Table.Name }) {
			continue
		}
		if c.Kind == sqlparse.Update {
			altered, _, _ := image.Altered(c.Table, c.Before, c.After)
			n += len(altered.Rows)
		} else {
			n += len(c.Before.Rows) + len(c.After.Rows)
		}
	}
	return n
}

// hiddenWritesRefusal returns the refusal for writes by a trigger or foreign key that the user cannot see.
func hiddenWritesRefusal(s *Step) error {
	name := s.Targets[0].Table.Name
	return sqlparse.Refuse("table "+name+": a trigger or foreign key that this user cannot see changes rows that are not in the images",
		"grant the TRIGGER privilege to find out which; if that does no harm, as with an audit trail, add "+name+".* to Config.TrustedTriggers")
}
