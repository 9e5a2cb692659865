package exec

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"slices"
	"strconv"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/internal/plan"
	"github.com/qiao-tx/qiao/datasource/internal/rowread"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// errUnforeseen means that a guarded upsert may have met a row that is not in its before image. It has changed nothing.
var errUnforeseen = errors.New("the INSERT met an unforeseen row")

// guardUpsert runs the strategy of an upsert without locking reads of missing rows. In InnoDB these lock a gap, and two
// transactions that then insert there deadlock. So it locks only the rows that seem to exist, and has the statement fail
// if it meets another. The statement then runs again, after a full search.
func guardUpsert(ctx context.Context, s *step, run strategy) (Result, error) {
	if !s.guardable() {
		return run(ctx, s)
	}
	searches, lock := likelyConflicts(ctx, s), s.dialect.ForUpdate(dialect.LockValues, "")
	for locked, written := -1, s.written; ; searches, s.written = s.Conflicts, written {
		old, err := searchConflicts(ctx, s, searches, lock)
		if err != nil {
			return Result{}, err
		}
		if len(old.rows.Rows) <= locked { // there is another reason, such as equal rows of its own
			return run(ctx, s)
		}
		text := s.request.SQL
		if locked >= 0 {
			s.request.SQL = withExistingIDs(s, old)
		}
		s.foreseen, locked = &old, len(old.rows.Rows)
		result, err := run(ctx, s)
		s.request.SQL = text
		if s.foreseen = nil; s.changed || !errors.Is(err, errUnforeseen) && !isRefusal(err) {
			return result, err
		}
		if s.Statement.Conflict == sqlparse.Skip { // it has shared locks on the skipped rows, and raising them could deadlock
			lock = s.dialect.(dialect.UpsertGuard).ForShare()
		}
	}
}

// withExistingIDs returns the text for a further attempt, in which rows that meet a locked row have its AUTO_INCREMENT
// key. Otherwise InnoDB would first insert them at the end of the primary key again. MySQL has left the failed attempt
// a gap lock there, so two such statements would deadlock.
func withExistingIDs(s *step, old conflicts) string {
	column, replaceable := s.ReplaceableID()
	ids, unambiguous := old.idsByRow(column)
	if !replaceable || !unambiguous {
		return s.request.SQL
	}
	st, err := s.dialect.Parse(s.request.SQL, s.tx.conn.state.quoteMode) // the text may have computed values by now
	if err != nil {
		return s.request.SQL
	}
	text, err := st.WithIntegers(plan.Target{Table: s.Targets[0].Table, Statement: st}.InsertColumns(), column, ids)
	if err != nil {
		return s.request.SQL
	}
	return text
}

// idsByRow returns an integer key of the row that each of the statement's own rows meets. It reports false unless they
// match one to one, since the order of indexes and rows then decides what is updated.
func (c conflicts) idsByRow(column string) (map[int]int64, bool) {
	ids := map[int]int64{}
	for row, met := range c.met {
		for i, existing := range met {
			field, _ := existing.Field(column)
			id, err := strconv.ParseInt(image.KeyText(field.Value), 10, 64)
			if err != nil || i > 0 && id != ids[row] {
				return nil, false
			}
			ids[row] = id
		}
	}
	return ids, len(ids) > 0 && len(ids) == len(c.rows.Rows)
}

func (s *step) guardable() bool {
	guard, ok := s.dialect.(dialect.UpsertGuard)
	return ok && s.Guardable() && guard.CanGuard(s.Targets[0].Table)
}

// likelyConflicts returns the searches that will probably find a row. It is only a hint.
func likelyConflicts(ctx context.Context, s *step) (likely []plan.Conflict) {
	if s.tx.options.Isolation == sql.LevelReadCommitted { // which locks no gaps
		return s.Conflicts
	}
	own := s.journal.latestRows(s.Targets[0].Table.FullName()) // another connection does not see them
	for chunk := range slices.Chunk(s.Conflicts, searchesPerQuery) {
		committed, _ := readUnlocked(ctx, s, conflictQuery(s, chunk, "1", ""))
		for i, search := range chunk {
			numbered := func(row []any) bool { n, _ := dialect.Int(row[0]); return int(n) == i }
			if slices.ContainsFunc(committed, numbered) || slices.ContainsFunc(own, search.Resembles) {
				likely = append(likely, search)
			}
		}
	}
	if s.Statement.Conflict == sqlparse.Replace { // it meets rows in every index
		return likely
	}
	return preferPrimary(likely)
}

// preferPrimary drops the other searches of rows that have one in the primary key. In other indexes, MariaDB also locks
// the gap before a row that it finds.
func preferPrimary(searches []plan.Conflict) []plan.Conflict {
	byKey := map[int]bool{}
	for _, c := range searches {
		byKey[c.Row] = byKey[c.Row] || c.Primary
	}
	return slices.DeleteFunc(slices.Clone(searches), func(c plan.Conflict) bool { return byKey[c.Row] && !c.Primary })
}

// latestRows returns a bounded number of the rows that the transaction has written to a table.
func (j *journal) latestRows(table string) (rows []image.Row) {
	const most = 200
	for _, e := range slices.Backward(j.entries[max(len(j.entries)-most, 0):]) {
		if e.After.Table == table {
			rows = append(rows, e.After.Rows[:min(len(e.After.Rows), most-len(rows))]...)
		}
	}
	return rows
}

// needsGuard reports whether the statement could meet rows beside the foreseen ones.
func (s *step) needsGuard() bool { return s.foreseen != nil && len(s.foreseen.hits) < len(s.Conflicts) }

// sendGuarded sends an upsert that either meets only the foreseen rows, or ends with errUnforeseen.
func sendGuarded(ctx context.Context, s *step, cmd Command) (outcome, error) {
	st, table := s.Statement, s.Targets[0].Table
	if st.Conflict == sqlparse.Skip {
		return sendSkipping(ctx, s, cmd)
	}
	keys, err := rowread.Keys(table, s.foreseen.rows)
	if err != nil {
		return outcome{}, err
	}
	guard := s.dialect.(dialect.UpsertGuard).FailUnless(st.Table, table, keys)
	text, ok := st.WithAssignment(cmd.SQL, guard.SQL)
	if !ok || len(keys) > s.caps.MaxKeys || st.Conflict == sqlparse.Replace && len(keys) > 0 {
		return outcome{}, errUnforeseen
	}
	if cmd.SQL = text; len(guard.Args) > 0 {
		cmd.Args, cmd.Rebuilt = slices.Concat(s.Args, guard.Args), true
	}
	out, err := s.sendAsIs(ctx, cmd)
	// The server may also reject the guard itself, as for lack of a privilege. Any error of the application's comes again.
	if class := s.dialect.Classify(err); class.Is(dialect.StatementOnly) && class.Is(dialect.NotCommitted) &&
		!class.Is(dialect.Constraint) && !class.Is(dialect.Deadlock) {
		err = errUnforeseen
	}
	return out, err
}

// sendSkipping needs no guard in the text. The inserted rows are known if they are returned, or are none, or are all
// that had no conflict.
func sendSkipping(ctx context.Context, s *step, cmd Command) (outcome, error) {
	expected := len(s.Statement.Rows) - len(s.foreseen.found)
	if expected <= 1 || s.Strategy == plan.UpsertReturning {
		return s.sendAsIs(ctx, cmd)
	}
	if _, err := s.session.Exec(ctx, "SAVEPOINT qiao_skipping"); err != nil {
		return outcome{}, err
	}
	out, err := s.sendAsIs(ctx, cmd)
	if err != nil || out.count == 0 || out.count == expected {
		return out, err
	}
	if _, err := s.session.Exec(ctx, "ROLLBACK TO SAVEPOINT qiao_skipping"); err != nil {
		return out, fmt.Errorf("take back an INSERT that skipped unforeseen rows: %w", err)
	}
	s.changed = false
	return outcome{}, errUnforeseen
}

// findUpserted is findConflicts after the statement. If that was guarded, one search for each of its rows is enough, and
// the others might lock gaps.
func findUpserted(ctx context.Context, s *step) (conflicts, error) {
	if !s.needsGuard() {
		return findConflicts(ctx, s, s.Conflicts)
	}
	old := s.foreseen
	all := slices.DeleteFunc(slices.Clone(s.Conflicts), func(c plan.Conflict) bool { return old.found[c.Row] })
	if s.Statement.Conflict != sqlparse.Skip {
		all = append(all, old.hits...)
	}
	slices.SortStableFunc(all, func(a, b plan.Conflict) int { return a.Row - b.Row })
	first := slices.CompactFunc(preferPrimary(all), func(a, b plan.Conflict) bool { return a.Row == b.Row })
	now, err := findConflicts(ctx, s, first)
	if err != nil || len(now.found) == len(first) || len(first) == len(all) {
		return now, err
	}
	return findConflicts(ctx, s, all) // the server has stored a value in another form
}
