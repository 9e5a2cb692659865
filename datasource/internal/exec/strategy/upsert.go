package strategy

import (
	"context"
	"maps"
	"slices"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/internal/exec/journal"
	"github.com/qiao-tx/qiao/datasource/internal/exec/session"
	"github.com/qiao-tx/qiao/datasource/internal/plan"
	"github.com/qiao-tx/qiao/datasource/internal/rowread"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// upsert implements plan.Upsert, for an INSERT without RETURNING that updates,
// replaces or skips conflicting rows. A rollback needs the affected rows as they
// were before the statement (the before image) and after it (the after image).
//
// It first searches the unique indexes for the conflicting rows, which form the before image. After the statement it
// finds the after image in three ways: by the unique values of the INSERT's rows, by the primary keys of the
// conflicting rows, and by the keys that the database generated.
//
// A search looks up one row of the INSERT in one unique index. A phantom is a
// conflicting row that another transaction inserts after the searches. It would be
// missing from the before image, so upsert ends with checks that there was none.
func upsert(ctx context.Context, s *Step) (session.Result, error) {
	t := s.Targets[0]
	existing, err := lockConflicts(ctx, s)
	if err != nil {
		return session.Result{}, err
	}
	s.Met = existing.rows
	// Some new rows cannot be found again by a search. Get their primary keys, or
	// the position of the part that is generated.
	unsearched, generated, err := s.UnsearchedKeys(existing.foundExactly)
	if err != nil {
		return session.Result{}, err
	}
	cascade, err := findCascade(ctx, s, t, existing.rows)
	if err != nil {
		return session.Result{}, err
	}
	if s.lockedConflicts == nil && len(existing.hits) < len(s.Conflicts) { // The statement has no guard.
		if err := s.expectLateRows(ctx); err != nil {
			return session.Result{}, err
		}
	}
	phantoms, err := startPhantomCheck(ctx, s, existing)
	if err != nil {
		return session.Result{}, err
	}

	out, err := s.run(ctx)
	if err != nil {
		return session.Result{}, err
	}
	if err := cascade.record(ctx); err != nil {
		return session.Result{}, err
	}
	if t.Statement.Conflict == sqlparse.Skip && out.count == 0 {
		return out.Result, nil
	}

	if s.lockedConflicts != nil { // findSkipped may have added rows to s.lockedConflicts while the statement ran.
		existing = *s.lockedConflicts
		s.Met = existing.rows
	}
	// needsGuard means that guardUpsert has made sure that the statement changes no
	// existing row outside of existing.
	if s.needsGuard() && len(existing.found) == 0 && out.count == len(t.Statement.Rows) {
		// No row conflicted, so the statement acted as a plain INSERT. If its keys were generated, they identify its
		// rows. Otherwise the searches below find them.
		keys, generated, err := s.NewKeys()
		hasGeneratedKeys := err == nil && generated >= 0 && len(t.Table.PrimaryKey) == 1
		if hasGeneratedKeys {
			after, err := readInserted(ctx, s, out, keys, generated, len(keys))
			if err != nil {
				return session.Result{}, err
			}
			return out.Result, s.recorder.Record(t.Table, image.Image{}, after)
		}
	}

	written, err := findUpserted(ctx, s)
	if err != nil {
		return session.Result{}, err
	}
	unsearchedRows, err := readInserted(ctx, s, out, unsearched, generated, len(unsearched))
	if err != nil {
		return session.Result{}, err
	}
	written.rows.Rows = append(written.rows.Rows, unsearchedRows.Rows...)
	// Conflicting rows count as found, because the statement may have changed the unique values by which they
	// conflicted.
	maps.Copy(written.found, existing.found)
	st := t.Statement
	maySkipRows := st.Conflict == sqlparse.Skip || st.Ignores
	if !maySkipRows && len(written.found)+len(unsearched) < len(st.Rows) {
		return session.Result{}, keyUnknown(t.Table, "%d rows were inserted or changed, %d are found by their unique values", len(st.Rows), len(written.found))
	}

	rowCounts, err := recordUpsert(ctx, s, existing.rows, written.rows, existing.certain)
	if err != nil {
		return session.Result{}, err
	}
	if err := checkUpsertCount(ctx, s, rowCounts, out.count); err != nil {
		return session.Result{}, err
	}
	return out.Result, phantoms.finish(ctx, s, existing.rows, written.rows)
}

// checkUpsertCount verifies that the images explain the server's count of affected rows. MySQL counts 1 for an inserted
// row and 2 for an updated row.
//
// The check detects a phantom: a row that another transaction inserted between the search and the statement. AT would
// assume that the statement had inserted that row, and a rollback would delete it.
func checkUpsertCount(ctx context.Context, s *Step, rowCounts upsertCounts, count int) error {
	st := s.Targets[0].Statement
	if !s.caps.RowLocks && st.Conflict != sqlparse.Skip {
		return nil // the database has only one writer at a time
	}

	var countsMatched bool // whether the connection uses clientFoundRows
	if st.Conflict == sqlparse.Change {
		var err error
		countsMatched, err = s.Session.Source.CountsFound(ctx)
		if err != nil && !s.Session.Source.TrialImpossible(err) {
			return err
		}
		mayCountMatched := countsMatched || err != nil
		if mayCountMatched && rowCounts.inserted > 0 {
			// With clientFoundRows, a phantom that the statement leaves unchanged counts as 1, just like a new row.
			if err := s.refusePhantoms(ctx, "an INSERT that updates rows, with clientFoundRows",
				"use REPEATABLE READ, or a connection without clientFoundRows"); err != nil {
				return err
			}
		}
	}

	// rowCounts.before and rowCounts.after count the rows in the two images. The
	// cases below handle the statements whose count does not follow the simple rule.
	expected := rowCounts.inserted + 2*rowCounts.updated
	unchanged := rowCounts.before - rowCounts.updated
	switch {
	case len(st.Rows) > 1 && s.hasInexactSearch():
		return nil // The count proves nothing here, but lockConflicts has already ruled out phantoms.
	case st.Conflict == sqlparse.Skip:
		// The expected count needs no adjustment.
	case st.Conflict == sqlparse.Replace && rowCounts.after >= len(st.Rows):
		// A replaced row counts twice, unless the new row is identical.
		expected = min(count, len(st.Rows)+rowCounts.before)
	case st.Conflict == sqlparse.Replace,
		rowCounts.inserted+rowCounts.before < len(st.Rows),
		unchanged > 0 && count > expected+unchanged:
		// The INSERT's rows conflict with each other, or several conflict with the same existing row.
		return refuseUncounted(ctx, s)
	case unchanged > 0 && count > expected:
		// An unchanged row can be counted too. That happens with clientFoundRows, and when NULL is assigned again to a
		// column whose default is not NULL.
		if countsMatched || (rowCounts.inserted == 0 && st.Selected == nil) {
			return nil
		}
		level, err := s.phantomLevel(ctx)
		if err != nil {
			return err
		}
		if level == "" { // phantoms are impossible
			return nil
		}
	}
	if count != expected {
		return journal.RowsMoved(s.Targets[0].Table, "the INSERT counts %d rows, where %d are due", count, expected)
	}
	return nil
}

// refuseUncounted refuses an upsert whose count of affected rows cannot reveal a phantom. It returns nil if phantoms
// are impossible anyway.
func refuseUncounted(ctx context.Context, s *Step) error {
	return s.refusePhantoms(ctx, "an INSERT that changes, replaces or skips rows, with RETURNING or with equal rows of its own,",
		"leave RETURNING and the equal rows out, or use REPEATABLE READ")
}

// upsertReturning implements plan.UpsertReturning. It searches for the conflicting rows before the statement, and
// learns from RETURNING which rows were inserted or changed. If the searches may miss a conflict, it switches to the
// plan's Fallback, if there is one.
func upsertReturning(ctx context.Context, s *Step) (session.Result, error) {
	if err := refuseUncounted(ctx, s); err != nil {
		return session.Result{}, err
	}
	b := beforeImage{Target: s.Targets[0]}
	old, err := lockConflicts(ctx, s)
	someRowsNotFound := err == nil && len(old.foundExactly) < len(b.Statement.Rows)
	if s.Fallback != nil {
		needsFallback := plan.IsRefusal(err) || (someRowsNotFound && s.MayMissConflicts())
		if needsFallback {
			s.Plan = *s.Fallback
			return writableCTE(ctx, s)
		}
	}
	s.Met = old.rows
	if err != nil {
		return session.Result{}, err
	}

	b.rows = old.rows
	b.cascade, err = findCascade(ctx, s, b.Target, b.rows)
	if err != nil {
		return session.Result{}, err
	}
	if s.caps.ReturnsImages && someRowsNotFound && len(s.Conflicts) > 0 && (s.maySetSavepoint() || s.Cascades()) {
		if err := s.expectLateRows(ctx); err != nil {
			return session.Result{}, err
		}
	}

	run := upsertReturningKeys
	if s.caps.ReturnsImages {
		run = upsertReturningImages
	}
	result, err := run(ctx, s, b)
	if err != nil {
		return session.Result{}, err
	}

	if result.updated > 0 {
		imaged, _, err := image.Split(b.Table, b.rows, result.returned)
		if err == nil && len(imaged.Rows) < result.updated {
			err = addLateRows(ctx, s, &b, result.returned)
		}
		if err != nil {
			return session.Result{}, err
		}
	}
	if err := b.cascade.record(ctx); err != nil {
		return session.Result{}, err
	}
	rowCounts, err := recordUpsert(ctx, s, b.rows, result.after, result.returned)
	if err != nil {
		return session.Result{}, err
	}
	insertedByServer := len(result.returned.Rows) - result.updated
	if rowCounts.inserted > insertedByServer {
		return session.Result{}, journal.RowsMoved(b.Table, "the INSERT changed a row that it did not meet before")
	}
	return withInsertID(ctx, s, result.outcome)
}

// upsertResult holds the result of an upsert with RETURNING.
type upsertResult struct {
	outcome
	// returned holds the rows that the statement returned, and after holds the after image.
	returned, after image.Image
	// updated is the number of returned rows that existed before, according to the server.
	updated int
}

// upsertReturningImages runs an upsert on a server that returns whole images.
func upsertReturningImages(ctx context.Context, s *Step, b beforeImage) (r upsertResult, err error) {
	r.outcome, r.returned, err = runReturningImages(ctx, s, &b)
	if err != nil {
		return r, err
	}
	r.after = r.returned
	r.updated = countUpdated(r.Extra)
	keys, err := rowread.Keys(b.Table, r.returned)
	if err != nil {
		return r, err
	}
	if len(keys) > 0 && b.Table.Partitioned && b.Statement.Conflict == sqlparse.Change {
		r.updated, err = s.imageReturner().CountUpdated(ctx, s.Session, b.Table, keys)
	}
	return r, err
}

// countUpdated counts the returned rows that existed before the statement, according to their last RowOrigin column.
func countUpdated(rows [][]any) (n int) {
	for _, row := range rows {
		if dialect.Text(row[len(row)-1]) != "0" {
			n++
		}
	}
	return n
}

// upsertReturningKeys runs an upsert that returns primary keys, and reads the after image by these keys.
func upsertReturningKeys(ctx context.Context, s *Step, b beforeImage) (r upsertResult, err error) {
	out, rows, err := runReturningKeys(ctx, s)
	if err != nil {
		return r, err
	}
	r = upsertResult{outcome: out, returned: rows[0], after: rows[0]}
	if b.Statement.Conflict == sqlparse.Replace {
		// Some rows of the before image may not have been replaced, so read them too.
		r.after.Rows = slices.Concat(r.after.Rows, b.rows.Rows)
	}
	r.after, err = readAfter(ctx, s, b.Table, r.after)
	if err != nil {
		return r, err
	}
	r.after, err = distinct(b.Table, r.after)
	return r, err
}
