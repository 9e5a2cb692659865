package strategy

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"slices"
	"strconv"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/internal/exec/journal"
	"github.com/qiao-tx/qiao/datasource/internal/exec/retry"
	"github.com/qiao-tx/qiao/datasource/internal/exec/session"
	"github.com/qiao-tx/qiao/datasource/internal/plan"
	"github.com/qiao-tx/qiao/datasource/internal/rollback"
	"github.com/qiao-tx/qiao/datasource/internal/rowread"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// guardUpsert runs an upsert strategy while avoiding locking reads of rows that do
// not exist. AT must lock and save the existing rows that an upsert will change, for
// a rollback. It finds them by searches, each of which looks up one row of the
// INSERT in one unique index. But in InnoDB a search that finds nothing locks a gap,
// and two transactions that then insert into the same gap deadlock.
//
// It locks only the conflicting rows that seem to exist, called the foreseen rows. It then adds a guard to the
// statement: an assignment in ON DUPLICATE KEY UPDATE that raises an error on any other row. If the guard fails the
// statement, guardUpsert runs all searches with locks, and runs the statement again.
func guardUpsert(ctx context.Context, s *Step, run strategy) (session.Result, error) {
	if !s.guardable() {
		return run(ctx, s)
	}

	searches := likelyConflicts(ctx, s)
	lock := s.dialect.ForUpdate(dialect.LockValues, "")
	isRepeat := false
	lockedRows := 0 // the number of rows that were locked for the previous run
	for {
		existing, err := searchConflicts(ctx, s, searches, lock)
		if err != nil {
			return session.Result{}, err
		}
		if isRepeat && len(existing.rows.Rows) <= lockedRows {
			// The search found no new rows, so the guard failed for another reason, such as duplicates among the
			// INSERT's own rows. Run without the guard.
			return run(ctx, s)
		}
		lockedRows = len(existing.rows.Rows)

		originalSQL := s.Request.SQL
		if isRepeat {
			s.Request.SQL = withExistingIDs(s, existing)
		}
		s.lockedConflicts = &existing // turns the guard on; see Step.send
		result, err := run(ctx, s)
		s.Request.SQL = originalSQL
		s.lockedConflicts = nil

		mayRepeat := !s.Changed && (errors.Is(err, retry.UnforeseenRow) || plan.IsRefusal(err))
		if !mayRepeat {
			return result, err
		}
		if err := s.Rerun(ctx, retry.UnforeseenRow, err, nil /* from */); err != nil { // nil if another run is allowed
			return session.Result{}, err
		}

		isRepeat = true
		searches = s.Conflicts
		if s.Statement.Conflict == sqlparse.Skip {
			// The INSERT holds shared locks on the rows that it skipped, and upgrading them could deadlock.
			lock = s.dialect.(dialect.UpsertGuard).ForShare()
		}
	}
}

// withExistingIDs returns the SQL for a repeated run of the upsert. Each row that conflicts with a locked row is given
// that row's AUTO_INCREMENT key. If that rewrite is not safe, the SQL is returned unchanged.
//
// Without the key, InnoDB would again first insert the row at the end of the primary key index. In MySQL the failed run
// has left a gap lock there, so two concurrent upserts would deadlock.
func withExistingIDs(s *Step, existing conflicts) string {
	column, replaceable := s.ReplaceableID()
	ids, unambiguous := existing.idsByRow(column)
	if !replaceable || !unambiguous {
		return s.Request.SQL
	}
	// Parse again, because evaluateExpressions may have put computed values into the text.
	st, err := s.dialect.Parse(s.Request.SQL, s.Session.QuoteMode())
	if err != nil {
		return s.Request.SQL
	}
	text, err := st.WithIntegers(plan.Target{Table: s.Targets[0].Table, Statement: st}.InsertColumns(), column, ids)
	if err != nil {
		return s.Request.SQL
	}
	return text
}

// idsByRow maps the position of each conflicting INSERT row to the integer key in column of the existing row that it
// conflicts with. It returns false unless the mapping is one to one. In other cases, the order of the indexes and rows
// decides which row is updated.
func (c conflicts) idsByRow(column string) (map[int]int64, bool) {
	ids := map[int]int64{}
	for row, existingRows := range c.existingByInsertRow {
		for i, existing := range existingRows {
			field, _ := existing.Field(column)
			id, err := strconv.ParseInt(image.KeyText(field.Value), 10, 64)
			if err != nil {
				return nil, false
			}
			if i > 0 && id != ids[row] { // the INSERT row conflicts with two different rows
				return nil, false
			}
			ids[row] = id
		}
	}
	return ids, len(ids) > 0 && len(ids) == len(c.rows.Rows)
}

// guardable reports whether the dialect, the statement and the table all allow a guard.
func (s *Step) guardable() bool {
	guard, ok := s.dialect.(dialect.UpsertGuard)
	return ok && s.Guardable() && guard.CanGuard(s.Targets[0].Table)
}

// likelyConflicts returns the searches that will probably find a row, judging by a read without locks. The result is
// only a hint, and correctness does not depend on it.
func likelyConflicts(ctx context.Context, s *Step) (likely []plan.Conflict) {
	if s.Session.Isolation() == sql.LevelReadCommitted { // READ COMMITTED locks no gaps, so all searches are safe.
		return s.Conflicts
	}
	// ReadUnlocked uses another connection, which cannot see this transaction's own writes.
	ownRows := latestRows(s.Journal, s.Targets[0].Table.FullName())
	for chunk := range slices.Chunk(s.Conflicts, SearchesPerQuery) {
		committed, _ := s.Session.ReadUnlocked(ctx, conflictQuery(s, chunk, "1", ""))
		for i, search := range chunk {
			foundBySearch := func(row []any) bool {
				searchIndex, _ := dialect.Int(row[0]) // see SearchQuery
				return int(searchIndex) == i
			}
			if slices.ContainsFunc(committed, foundBySearch) || slices.ContainsFunc(ownRows, search.Resembles) {
				likely = append(likely, search)
			}
		}
	}
	if s.Statement.Conflict == sqlparse.Replace {
		// REPLACE deletes the conflicting rows of every index, so all searches matter.
		return likely
	}
	return preferPrimary(likely)
}

// preferPrimary keeps only the primary key search for each INSERT row that has one. In secondary indexes, MariaDB also
// locks the gap before a row that it finds.
func preferPrimary(searches []plan.Conflict) []plan.Conflict {
	byKey := map[int]bool{}
	for _, c := range searches {
		byKey[c.Row] = byKey[c.Row] || c.Primary
	}
	return slices.DeleteFunc(slices.Clone(searches), func(c plan.Conflict) bool { return byKey[c.Row] && !c.Primary })
}

// latestRows returns up to 200 of the rows that the transaction has most recently written to a table.
func latestRows(j *journal.Journal, table string) (rows []image.Row) {
	const limit = 200 // applies both to the rows and to the changes that are searched
	changes := j.Changes()
	recent := changes[max(len(changes)-limit, 0):]
	for _, change := range slices.Backward(recent) {
		if change.After.Table == table {
			count := min(len(change.After.Rows), limit-len(rows))
			rows = append(rows, change.After.Rows[:count]...)
		}
	}
	return rows
}

// needsGuard reports whether the statement runs under guardUpsert, and could conflict with rows other than the foreseen
// rows.
func (s *Step) needsGuard() bool {
	return s.lockedConflicts != nil && len(s.lockedConflicts.hits) < len(s.Conflicts)
}

// sendGuarded sends an upsert with its guard. If the statement conflicts with a row that was not foreseen, it changes
// nothing, and sendGuarded returns retry.UnforeseenRow.
func sendGuarded(ctx context.Context, s *Step, cmd session.Command) (outcome, error) {
	st := s.Statement
	table := s.Targets[0].Table
	if st.Conflict == sqlparse.Skip {
		return sendSkipping(ctx, s, cmd)
	}
	keys, err := rowread.Keys(table, s.lockedConflicts.rows)
	if err != nil {
		return outcome{}, err
	}
	guard := s.dialect.(dialect.UpsertGuard).FailUnless(st.Table, table, keys)
	text, ok := st.WithAssignment(cmd.SQL, guard.SQL)
	replacesExisting := st.Conflict == sqlparse.Replace && len(keys) > 0
	if !ok || len(keys) > s.caps.MaxKeys || replacesExisting { // the guard cannot be used
		return outcome{}, retry.UnforeseenRow
	}
	cmd.SQL = text
	if len(guard.Args) > 0 {
		cmd.Args = slices.Concat(s.Args, guard.Args)
		cmd.Rebuilt = true
	}

	out, err := s.sendAsIs(ctx, cmd)
	// The server may also reject the guard itself, for example because a privilege is missing. So treat every error
	// that the guard could cause as an unforeseen row. An error in the application's own statement will occur again in
	// the next run.
	class := s.dialect.Classify(err)
	statementRejected := class.Is(dialect.StatementOnly) && class.Is(dialect.NotCommitted)
	if statementRejected && !class.Is(dialect.Constraint) && !class.Is(dialect.Deadlock) {
		return out, retry.UnforeseenRow
	}
	return out, err
}

// sendSkipping sends an INSERT that skips conflicting rows, such as INSERT IGNORE. It needs no guard in its text,
// because it cannot change existing rows.
//
// AT only has to know which rows were inserted. That is clear if the statement returns them, inserts none, or inserts
// every row without a foreseen conflict. Otherwise sendSkipping tries findSkipped, and as a last resort rolls the
// statement back.
func sendSkipping(ctx context.Context, s *Step, cmd session.Command) (outcome, error) {
	expected := len(s.Statement.Rows) - len(s.lockedConflicts.found)
	if expected <= 1 || s.Strategy == plan.UpsertReturning {
		return s.sendAsIs(ctx, cmd)
	}
	checkpoint, err := s.Mark(ctx, "qiao_skipping")
	if err != nil {
		return outcome{}, err
	}
	out, err := s.sendAsIs(ctx, cmd)
	if err != nil {
		return out, err
	}
	if out.count == 0 || out.count == expected {
		return out, nil
	}

	// Avoid a rollback if possible. It leaves gap locks where the new rows were, and the next runs of two concurrent
	// statements would deadlock on them.
	explained, err := findSkipped(ctx, s, len(s.Statement.Rows)-out.count)
	if err != nil {
		return out, err
	}
	if explained {
		return out, nil
	}
	if err := checkpoint.Rewind(ctx); err != nil {
		return out, fmt.Errorf("take back an INSERT that skipped unforeseen rows: %w", err)
	}
	return outcome{}, retry.UnforeseenRow
}

// findSkipped is called after an INSERT has skipped more rows than foreseen. It looks for the existing rows that caused
// the skips. If they explain all skipped rows, it stores them in s.lockedConflicts and returns true.
//
// It uses a second connection to distinguish existing rows from new rows. That connection sees the committed rows that
// the statement conflicted with and locked, but not the rows that the statement inserted. This does not work if the
// transaction has freed a unique value by an earlier UPDATE or DELETE, because the committed row still has that value.
func findSkipped(ctx context.Context, s *Step, skipped int) (bool, error) {
	table := s.Targets[0].Table
	mayHaveFreed := func(c rollback.Change) bool {
		if c.Table.FullName() != table.FullName() || c.Kind == sqlparse.Insert {
			return false
		}
		return c.Kind == sqlparse.Delete || slices.ContainsFunc(c.Assigned(), table.IsUnique)
	}
	dependsOnTimeZone := func(search plan.Conflict) bool { return search.DependsOnTimeZone(table) }
	if slices.ContainsFunc(s.Journal.Changes(), mayHaveFreed) || slices.ContainsFunc(s.Conflicts, dependsOnTimeZone) {
		return false, nil
	}

	sideCtx, cancel := context.WithTimeout(ctx, session.SideWait)
	defer cancel()
	searches := slices.Clone(s.lockedConflicts.hits)
	for chunk := range slices.Chunk(s.Conflicts, SearchesPerQuery) {
		query := conflictQuery(s, chunk, "1", "")
		committed, err := s.Session.Outside().Query(sideCtx, query.SQL, query.Args...)
		if err != nil {
			return false, nil // without the side connection, the caller rolls the statement back
		}
		for _, row := range committed {
			searchIndex, _ := dialect.Int(row[0]) // see SearchQuery
			if search := chunk[searchIndex]; !s.lockedConflicts.found[search.Row] {
				searches = append(searches, search)
			}
		}
	}

	existing, err := searchConflicts(ctx, s, preferPrimary(searches), s.dialect.(dialect.UpsertGuard).ForShare())
	if err != nil {
		return false, err
	}
	if len(existing.found) != skipped {
		return false, nil
	}
	*s.lockedConflicts = existing
	return true, nil
}

// findUpserted searches for the rows of an upsert after it has run. For a guarded statement it tries only one search
// per INSERT row at first. That is normally enough, and the other searches might lock gaps.
func findUpserted(ctx context.Context, s *Step) (conflicts, error) {
	if !s.needsGuard() {
		return findConflicts(ctx, s, s.Conflicts)
	}
	existing := s.lockedConflicts
	searches := slices.DeleteFunc(slices.Clone(s.Conflicts), func(c plan.Conflict) bool { return existing.found[c.Row] })
	// Use shared locks after an INSERT IGNORE. Its duplicate check already holds shared locks on deleted index entries
	// with the same values, and on their neighbors. Two statements that both upgraded these locks would deadlock. The
	// new rows are locked exclusively anyway.
	lock := s.dialect.(dialect.UpsertGuard).ForShare()
	if s.Statement.Conflict != sqlparse.Skip {
		searches = append(searches, existing.hits...)
		lock = s.dialect.ForUpdate(dialect.LockValues, "")
	}

	slices.SortStableFunc(searches, func(a, b plan.Conflict) int { return a.Row - b.Row })
	onePerRow := slices.CompactFunc(preferPrimary(searches), func(a, b plan.Conflict) bool { return a.Row == b.Row })
	written, err := searchConflicts(ctx, s, onePerRow, lock)
	if err != nil {
		return written, err
	}
	if len(written.found) == len(onePerRow) || len(onePerRow) == len(searches) { // all rows were found, or no search is left
		return written, nil
	}
	// A row was not found, because the server stored a value in a different form. Try all indexes.
	return searchConflicts(ctx, s, searches, lock)
}
