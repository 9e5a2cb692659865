package strategy

import (
	"context"
	"fmt"
	"slices"

	"github.com/qiao-tx/qiao/datasource/internal/exec/journal"
	"github.com/qiao-tx/qiao/datasource/internal/exec/session"
	"github.com/qiao-tx/qiao/datasource/internal/rowread"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// maxJoinedKeys is the most rows of a table that a join is restricted to. With more it runs as it is, and its count
// shows whether it changed others.
const maxJoinedKeys = 1000

// multiTable runs an UPDATE or DELETE that may change several tables. Its own joins choose the rows of each, and what
// became of every row is read afterwards, as for a cascade.
func multiTable(ctx context.Context, s *Step) (session.Result, error) {
	targets := make([]before, len(s.Targets))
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
	if err == nil {
		err = all.recordRows(ctx)
	}
	if err == nil && !restricted {
		err = checkJoinedCount(ctx, s, targets, out.count)
	}
	for i := 0; i < len(targets) && err == nil; i++ {
		err = targets[i].cascade.lockRekeyed(ctx)
		if err == nil && s.Statement.Kind == sqlparse.Update {
			err = recordUnchanged(s, targets[i])
		}
	}
	return out.Result, err
}

// mergeCascades collects the rows of all targets. Those that follow another target come first, as a rollback needs it.
func mergeCascades(s *Step, targets []before) (*cascade, error) {
	all := &cascade{step: s, updates: s.Statement.Kind == sqlparse.Update}
	var followers, leaders []rowSet
	for i, b := range targets {
		rank := &leaders
		for j, other := range targets {
			for _, e := range other.cascade.edges {
				if i == j || e.child.table.FullName() != b.Table.FullName() {
					continue
				}
				rank = &followers
				if e.rekeys() { // no image would show the new keys
					return nil, sqlparse.Refuse(fmt.Sprintf("an UPDATE of table %s together with table %s, by which a foreign key changes its primary key",
						b.Table.Name, e.parent.table.Name), "change each table with a statement of its own")
				}
			}
		}
		*rank = append(append(*rank, rowSet{table: b.Table, rows: b.rows}), b.cascade.sets...)
		all.edges = append(all.edges, b.cascade.edges...)
	}
	for _, set := range append(followers, leaders...) {
		all.add(set)
	}
	return all, nil
}

// runJoined restricts the statement to the imaged rows if it can, since others may match by now.
func runJoined(ctx context.Context, s *Step, targets []before) (out outcome, restricted bool, err error) {
	if slices.ContainsFunc(targets, func(b before) bool { return len(b.rows.Rows) > maxJoinedKeys }) {
		if slices.ContainsFunc(targets, func(b before) bool { return len(b.cascade.sets) > 0 || b.cascade.nested }) {
			err = s.refusePhantoms(ctx,
				fmt.Sprintf("a statement through several tables that changes more than %d rows, and others by foreign keys,", maxJoinedKeys),
				"use REPEATABLE READ, or change fewer rows at once")
		}
		if err == nil {
			out, err = s.run(ctx)
		}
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
		args := []any(nil)
		if len(keys) > 0 {
			where, args = s.dialect.WhereKeys(name, b.Table, keys)
		}
		// An outer join stays one: its order of deletion may be the one that foreign keys allow.
		query.Text(keyword+"("+where+" OR "+s.dialect.QuoteTable(name, b.Table.PrimaryKey[0])+" IS NULL)", args...)
		keyword = " AND "
	}
	out, err = s.runRebuilt(ctx, query)
	return out, true, err
}

func checkJoinedCount(ctx context.Context, s *Step, targets []before, count int) error {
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
		if found, err := s.Session.Source.CountsFound(ctx); err != nil || found {
			return err
		}
	}
	return fmt.Errorf("%w: %d rows changed, %d of the imaged ones did", journal.ErrRowsMoved, count, changed)
}

// recordUnchanged records the rows of a target that are in none of the recorded changes.
func recordUnchanged(s *Step, b before) (err error) {
	for _, e := range s.Changes() {
		if e.Before.Table == b.Table.FullName() {
			b.rows, err = without(b.Table, b.rows, e.Before)
			if err != nil {
				return err
			}
		}
	}
	return s.recorder.Record(b.Table, b.rows, b.rows)
}
