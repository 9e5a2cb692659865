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

// withTriggerChecks runs the strategy of a change, and refuses the change if triggers or policies would keep a rollback
// from undoing it. Where that can be foreseen, a savepoint lets the transaction go on after the refusal.
func withTriggerChecks(ctx context.Context, s *Step) (result session.Result, err error) {
	var checkpoint *attempt.Checkpoint
	if (s.FiresTriggers() || s.OneWay()) && !s.State.Single() {
		checkpoint, err = s.Mark(ctx, "qiao_triggers")
		if err != nil {
			return result, err
		}
	}
	s.countsWrites = s.HidesWrites()
	result, err = s.runStrategy(ctx)
	if err != nil {
		return result, err
	}
	err = cmp.Or(checkHiddenWrites(s), checkSecured(ctx, s))
	if err == nil && slices.ContainsFunc(s.Changes(), func(c rollback.Change) bool { return needsTrial(s, c) }) {
		err = tryUndo(ctx, s)
	}
	switch {
	case checkpoint == nil:
	case err == nil:
		err = checkpoint.Release(ctx)
	case plan.IsRefusal(err):
		_ = checkpoint.Rewind(ctx) // or else Changed stays set
	}
	return result, err
}

// needsTrial reports whether the undo of a change may fire a trigger or violate a policy. A hidden trigger gives itself
// away by a column that has changed without being assigned.
func needsTrial(s *Step, c rollback.Change) bool {
	unexplained := func(name string) bool {
		column, _ := c.Table.Column(name)
		return !column.HoldsTime() && slices.ContainsFunc(s.Targets, func(t plan.Target) bool {
			return t.Table == c.Table && t.Updated() != nil &&
				!slices.ContainsFunc(t.Updated(), func(set string) bool { return strings.EqualFold(set, name) })
		})
	}
	return s.policiesMayForbid() || slices.ContainsFunc(c.Table.Triggers, func(r schema.Trigger) bool {
		if c.Kind == sqlparse.Update {
			return r.Update || r.Name == schema.Unseen && slices.ContainsFunc(c.Assigned(), unexplained)
		}
		return c.Kind == sqlparse.Insert && (r.Delete || r.Insert && !r.Local) || c.Kind == sqlparse.Delete && r.Insert
	})
}

// tryUndo rolls the statement back as phase two would, and takes that back.
func tryUndo(ctx context.Context, s *Step) error {
	checkpoint, err := s.Mark(ctx, "qiao_trial")
	if err != nil {
		return err
	}
	probed := 0
	written, failure := s.counting(ctx, func() (err error) {
		probed, err = rollback.Try(ctx, s.dialect, s.Session, s.Changes())
		if forbidden(s, err) && s.recorder.Path != "" {
			err = tryAsOwnRole(ctx, s, checkpoint)
		}
		return err
	})
	if s.dialect.Classify(failure).Is(dialect.Deadlock) {
		_ = checkpoint.Rewind(ctx) // the server may have ended the transaction
		return failure
	}
	if err := checkpoint.Discard(ctx); err != nil {
		return cmp.Or(failure, err)
	}
	if all, _ := recentRows(s); failure == nil && written.Statements > 0 && written.Rows > all+probed {
		return hiddenWrites(s)
	} else if failure == nil {
		return nil
	}
	if forbidden(s, failure) {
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

// forbidden reports whether a trial has failed because of row-level security.
func forbidden(s *Step, err error) bool {
	class := s.dialect.Classify(err)
	// A row that SET NULL has moved out of sight is recorded as deleted, and then is in the way of its own undo.
	lostSight := len(s.secured) > 0 && (class.Is(dialect.Duplicate) || errors.Is(err, rollback.ErrDirty))
	return errors.Is(err, rollback.ErrHidden) || s.policiesMayForbid() && class.Is(dialect.Denied) || lostSight
}

// tryAsOwnRole repeats a trial with the data source's role, which may own the table, and records that for the rollback.
func tryAsOwnRole(ctx context.Context, s *Step, beforeTrial *attempt.Checkpoint) error {
	if err := beforeTrial.Rewind(ctx); err != nil {
		return err
	}
	d := s.dialect.(dialect.SessionSwitcher)
	asRun := slices.Clone(s.Changes())
	path, err := d.Switch(ctx, s.Session, s.recorder.Path, map[string]string{"role": asRun[0].Session["role"]}, nil)
	if err != nil {
		return err
	}
	for i, c := range asRun {
		s.Changes()[i].Session = d.Recorded(path, c.Table)
	}
	_, err = rollback.Try(ctx, s.dialect, s.Session, asRun)
	return err
}

// counting returns what the server has written during work, if the statement may fire hidden triggers.
func (s *Step) counting(ctx context.Context, work func() error) (dialect.Writes, error) {
	if !s.countsWrites {
		return dialect.Writes{}, work()
	}
	return s.Session.CountWrites(ctx, func() error {
		err := work()
		s.Changed = s.Changed || err == nil
		return err
	})
}

// recentRows counts the rows in the statement's images, and those of them that existed before.
func recentRows(s *Step) (all, existing int) {
	for _, c := range s.Changes() {
		all = all + max(len(c.Before.Rows), len(c.After.Rows))
		existing = existing + len(c.Before.Rows)
	}
	return all, existing
}

// checkHiddenWrites blames surplus rows on a trigger only if one has run a statement that writes, and on a foreign key
// only if one can have acted. Otherwise they are those of temporary tables.
func checkHiddenWrites(s *Step) error {
	_, existing := recentRows(s)
	cascades := s.caps.CountsCascades && existing > 0 && slices.ContainsFunc(s.Targets, func(t plan.Target) bool {
		return meta.NeedOf(t.Table, t.Updated() == nil, t.Updated()) == meta.NeedReferences
	})
	if w := s.Written; w.Statements > 0 && w.Rows > surelyWritten(s) || cascades && w.Rows-w.Inserted > existing {
		return hiddenWrites(s)
	}
	return nil
}

// surelyWritten is the least that the server counts for the statement itself. It may leave out rows that keep their
// values and those of cascades, and a trigger's rows must not pass for these.
func surelyWritten(s *Step) (n int) {
	for _, c := range s.Changes() {
		if !slices.ContainsFunc(s.Targets, func(t plan.Target) bool { return t.Table.Name == c.Table.Name }) {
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

func hiddenWrites(s *Step) error {
	name := s.Targets[0].Table.Name
	return sqlparse.Refuse("table "+name+": a trigger or foreign key that this user cannot see changes rows that are not in the images",
		"grant the TRIGGER privilege to find out which; if that does no harm, as with an audit trail, add "+name+".* to Config.TrustedTriggers")
}
