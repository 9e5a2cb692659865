package strategy

import (
	"context"
	"fmt"
	"slices"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/internal/exec/journal"
	"github.com/qiao-tx/qiao/datasource/internal/exec/session"
	"github.com/qiao-tx/qiao/datasource/internal/plan"
	"github.com/qiao-tx/qiao/datasource/internal/rowread"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// maxJoinedKeys is the maximum number of primary keys per table that runJoined adds to a statement's first run. With more
// rows the statement runs unchanged, and its count of affected rows must show that it changed only imaged rows.
const maxJoinedKeys = 1000

// multiTable implements plan.MultiTable, for an UPDATE or DELETE that may change
// several tables, called its targets. It reads each target's before image (the rows
// that the statement is about to change) with the statement's own joins. It also
// finds each target's cascade: the rows that foreign key actions may change. After
// the statement it reads all these rows again to see how they changed, and records
// the changes for a rollback.
func multiTable(ctx context.Context, s *Step) (session.Result, error) {
	targets := make([]beforeImage, len(s.Targets))
	for i, t := range s.Targets {
		var err error
		targets[i], err = readBefore(ctx, s, t)
		if err != nil {
			return session.Result{}, err
		}
	}
	all, err := mergeCascades(s, targets)
	if err != nil {
		return session.Result{}, err
	}

	out, restricted, err := runJoined(ctx, s, targets)
	if err != nil {
		return out.Result, err
	}

	if err := all.recordRows(ctx); err != nil {
		return out.Result, err
	}
	for _, b := range targets {
		if err := recordNewKeysOf(ctx, s, b); err != nil {
			return out.Result, err
		}
	}
	if !restricted {
		if err := checkJoinedCount(ctx, s, targets, out.count); err != nil {
			return out.Result, err
		}
	}
	for _, b := range targets {
		if s.Statement.Kind == sqlparse.Update {
			if err := recordUnchanged(s, b); err != nil {
				return out.Result, err
			}
		}
	}
	return out.Result, nil
}

// recordNewKeysOf records the rows of a target and of its cascade that have new primary keys.
func recordNewKeysOf(ctx context.Context, s *Step, b beforeImage) error {
	if b.keyChange == nil {
		return b.cascade.recordNewKeys(ctx)
	}
	rows, err := readMoved(ctx, s, b)
	if err != nil {
		return err
	}
	rows.kept.before, rows.kept.after, err = image.Altered(b.Table, rows.kept.before, rows.kept.after) // recordUnchanged adds the rest.
	if err != nil {
		return err
	}
	return recordPairs(ctx, s, b, rows)
}

// mergeCascades combines the rows of all targets and of their cascades into one
// cascade. A target that a foreign key updates along with another target is a
// follower, and the other targets are leaders. Followers are listed first, which
// gives the order that a rollback needs.
func mergeCascades(s *Step, targets []beforeImage) (*cascade, error) {
	all := &cascade{step: s, onlyUpdates: s.Statement.Kind == sqlparse.Update}
	var followers, leaders []rowSet
	for i, b := range targets {
		isFollower := false
		for j, other := range targets {
			if i != j && b.keyChange != nil && other.Table.FullName() == b.Table.FullName() {
				return nil, plan.KeyChanged(b.Table, b.Table.PrimaryKey[0], "the statement changes the table under two names")
			}
			for _, e := range other.cascade.edges {
				if i == j || e.child.table.FullName() != b.Table.FullName() {
					continue
				}
				isFollower = true
				if e.changesPrimaryKey() || b.keyChange != nil { // No image would contain the new primary keys.
					return nil, sqlparse.Refuse(fmt.Sprintf("an UPDATE of table %s together with table %s, by which a foreign key changes its primary key",
						b.Table.Name, e.parent.table.Name), "change each table with a statement of its own")
				}
			}
		}
		sets := append([]rowSet{{table: b.Table, rows: b.rows}}, b.cascade.sets...)
		if b.keyChange != nil { // recordNewKeysOf records the target's own rows.
			sets = sets[1:]
		}
		if isFollower {
			followers = append(followers, sets...)
		} else {
			leaders = append(leaders, sets...)
		}
		all.edges = append(all.edges, b.cascade.edges...)
	}
	for _, set := range append(followers, leaders...) {
		all.add(set)
	}
	return all, nil
}

// runJoined runs the statement with an added condition that restricts it to the imaged rows, because other rows may
// have started to match since the image was read. If there are too many rows for that, it runs the statement unchanged,
// and restricted is false.
func runJoined(ctx context.Context, s *Step, targets []beforeImage) (out outcome, restricted bool, err error) {
	hasTooManyRows := func(b beforeImage) bool { return len(b.rows.Rows) > maxJoinedKeys }
	placeholders := len(s.Args)
	for _, b := range targets {
		placeholders += len(b.rows.Rows) * len(b.Table.PrimaryKey)
	}
	mustRestrict := s.LateRuns() > 0 && placeholders <= plan.MaxPlaceholders
	if slices.ContainsFunc(targets, hasTooManyRows) && !mustRestrict {
		hasCascade := func(b beforeImage) bool { return len(b.cascade.sets) > 0 || b.cascade.deletesOwnRows }
		if slices.ContainsFunc(targets, hasCascade) {
			// The count cannot account for the rows that foreign keys change. So the
			// isolation level must keep other rows from starting to match.
			err := s.refusePhantoms(ctx,
				fmt.Sprintf("a statement through several tables that changes more than %d rows, and others by foreign keys,", maxJoinedKeys),
				"use REPEATABLE READ, or change fewer rows at once")
			if err != nil {
				return out, false, err
			}
		}
		if err := s.expectLateRows(ctx); err != nil {
			return out, false, err
		}
		out, err = s.run(ctx)
		return out, false, err
	}

	query := s.Build().Clause("", s.Statement.Joined.Before)
	keyword := " WHERE "
	if own := s.Statement.Joined.Where; own.SQL != "" {
		query.Clause(" WHERE (", own)
		keyword = ") AND "
	}
	for _, b := range targets {
		keys, err := rowread.Keys(b.Table, b.rows)
		if err != nil {
			return out, false, err
		}
		name := b.Statement.Qualifier()
		where := noRows
		var args []any
		if len(keys) > 0 {
			where, args = s.dialect.WhereKeys(name, b.Table, keys)
		}
		// Allow a NULL key, so that an outer join remains an outer join. Otherwise the server could delete the rows in
		// a different order, which foreign keys might not allow.
		query.Text(keyword+"("+where+" OR "+s.dialect.QuoteTable(name, b.Table.PrimaryKey[0])+" IS NULL)", args...)
		keyword = " AND "
	}
	out, err = s.runRebuilt(ctx, query)
	return out, true, err
}

// checkJoinedCount verifies that the recorded changes explain the count of affected rows of an unrestricted statement.
func checkJoinedCount(ctx context.Context, s *Step, targets []beforeImage, count int) error {
	changed := 0
	imaged := 0
	for _, e := range s.Changes() {
		changed += len(e.Before.Rows)
	}
	for _, b := range targets {
		imaged += len(b.rows.Rows)
	}
	if count <= changed {
		return nil
	}
	if count <= imaged && s.Statement.Kind == sqlparse.Update {
		countsMatched, err := s.Session.Source.CountsFound(ctx)
		if err != nil {
			return err
		}
		if countsMatched { // the count includes the rows that were matched but not changed
			return nil
		}
	}
	return fmt.Errorf("%w: %d rows changed, %d of the imaged ones did", journal.ErrRowsMoved, count, changed)
}

// recordUnchanged records the rows of a target that the UPDATE matched but did not
// change, with equal before and after images. They need global locks too.
func recordUnchanged(s *Step, b beforeImage) (err error) {
	for _, e := range s.Changes() {
		if e.Before.Table == b.Table.FullName() {
			b.rows, err = withoutRows(b.Table, b.rows, e.Before)
			if err != nil {
				return err
			}
		}
	}
	return s.recorder.Record(b.Table, b.rows, b.rows)
}
