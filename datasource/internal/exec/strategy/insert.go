package strategy

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/internal/exec/journal"
	"github.com/qiao-tx/qiao/datasource/internal/exec/retry"
	"github.com/qiao-tx/qiao/datasource/internal/exec/session"
	"github.com/qiao-tx/qiao/datasource/internal/plan"
	"github.com/qiao-tx/qiao/datasource/internal/rowread"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// insertByKeys implements plan.InsertByKeys. It runs an INSERT, and reads the new
// rows by the primary keys in the plan. These rows are the after image, which a
// rollback deletes. The Step s holds the statement and its plan.
func insertByKeys(ctx context.Context, s *Step) (_ session.Result, err error) {
	t := s.Targets[0]
	var existing image.Image
	// The keys of an INSERT … SELECT come from an earlier run of its query, and the
	// statement's own run might return different rows. So make sure that no row had
	// these keys before, and that the count agrees.
	selected := t.Statement.Selected != nil
	if selected {
		existing, err = s.Reader.ByKeys(ctx, t.Table, s.Keys)
		if err != nil {
			return session.Result{}, err
		}
	}
	out, err := s.run(ctx)
	if err != nil {
		return session.Result{}, err
	}
	insertedCount := len(s.Keys)
	if selected && (out.count != insertedCount || len(existing.Rows) > 0) {
		return session.Result{}, journal.RowsMoved(t.Table, "%d rows inserted, %d were looked up, %d of them there before", out.count, insertedCount, len(existing.Rows))
	}
	if t.Statement.Conflict == sqlparse.Skip {
		// Rows may be skipped because of any constraint. No row then exists under their keys.
		insertedCount = out.count
	}
	after, err := readInserted(ctx, s, out, s.Keys, s.Generated, insertedCount)
	if err != nil {
		return session.Result{}, err
	}
	return out.Result, s.recorder.Record(t.Table, image.Image{}, after)
}

// readInserted reads the after image of an INSERT by primary keys, and fails unless it finds exactly insertedCount
// rows. generated is the position of an auto-generated column in the primary key, or -1. readInserted fills in that
// part of each key from the last insert ID.
func readInserted(ctx context.Context, s *Step, out outcome, keys [][]any, generated, insertedCount int) (after image.Image, err error) {
	table := s.Targets[0].Table
	if insertedCount == 0 {
		return after, nil
	}
	if generated >= 0 {
		if err := fillGeneratedKeys(ctx, s, out, keys, generated); err != nil {
			return after, keyUnknown(table, "%w", err)
		}
	}
	after, err = s.Reader.ByKeys(ctx, table, keys)
	if err != nil {
		return after, fmt.Errorf("after image of table %s: %w", table.Name, err)
	}
	if len(after.Rows) != insertedCount {
		return after, keyUnknown(table, "%d rows were inserted, %d are found by their keys", insertedCount, len(after.Rows))
	}
	return after, nil
}

// fillGeneratedKeys stores the values that an INSERT has generated at the given position of each primary key in keys.
func fillGeneratedKeys(ctx context.Context, s *Step, out outcome, keys [][]any, position int) error {
	table := s.Targets[0].Table
	column, _ := table.Column(table.PrimaryKey[position])
	first, increment, err := generatedKeys(ctx, s, out, len(keys))
	if err != nil {
		return err
	}
	for i, key := range keys {
		key[position], err = s.dialect.Typed(column, first+int64(i)*increment)
		if err != nil {
			return err
		}
	}
	return nil
}

// generatedKeys returns the first of the n keys that an INSERT generated, and the increment between consecutive keys.
func generatedKeys(ctx context.Context, s *Step, out outcome, n int) (first, increment int64, err error) {
	reported, err := out.LastInsertId()
	if err != nil {
		return 0, 0, err
	}
	return s.keyFinder().GeneratedKeys(ctx, s.Session, reported, n)
}

// insertReturning implements plan.InsertReturning. It adds the key columns to the INSERT's RETURNING clause, and reads
// the new rows by these keys.
func insertReturning(ctx context.Context, s *Step) (session.Result, error) {
	out, rows, err := runReturningKeys(ctx, s)
	if err != nil {
		return session.Result{}, err
	}
	t := s.Targets[0]
	after := rows[0]
	if t.View == nil { // For a view, runReturningKeys has already read the full rows.
		after, err = readAfter(ctx, s, t.Table, after)
		if err != nil {
			return session.Result{}, err
		}
	}
	if len(after.Rows) != out.count {
		return session.Result{}, keyUnknown(t.Table, "%d rows were inserted, %d are found by their keys", out.count, len(after.Rows))
	}
	if err := s.recorder.Record(t.Table, image.Image{}, after); err != nil {
		return session.Result{}, err
	}
	return withOwnInsertID(ctx, s, out, after)
}

// withInsertID adds the last insert ID to the result of an INSERT … RETURNING that the application ran with Exec. AT
// had to send the statement as a query, and drivers report no last insert ID for queries.
func withInsertID(ctx context.Context, s *Step, out outcome) (session.Result, error) {
	if s.Request.Query || s.caps.ReturnsImages { // PostgreSQL (ReturnsImages) has no last insert ID.
		return out.Result, nil
	}
	text, err := dialect.QueryText(ctx, s.Session, s.keyFinder().LastInsertID())
	out.Summary = insertSummary{session.Affected(out.count), text}
	return out.Result, err
}

// insertSummary is a statement summary with a count of affected rows and a last insert ID.
type insertSummary struct {
	session.Affected
	id string
}

func (r insertSummary) LastInsertId() (int64, error) { return dialect.Int(r.id) }

// insertByRange implements plan.InsertByRange. It runs an INSERT, and finds the new rows by reading upwards from the
// first generated key.
//
// Other transactions may generate keys in the same range. The read then finds more rows than were inserted. If a side
// connection cannot tell which those are, the statement is rolled back and run again. By then the read has started the transaction's snapshot, which hides the rows
// that others insert later. Starting the snapshot before the first run would be wrong: if the statement waited for a
// lock, the program would afterwards see rows from before that wait.
func insertByRange(ctx context.Context, s *Step) (session.Result, error) {
	checkpoint, err := s.Mark(ctx, "qiao_generated")
	if err != nil {
		return session.Result{}, err
	}
	for {
		out, err := s.run(ctx)
		if err != nil {
			return out.Result, err
		}
		if out.count == 0 {
			return out.Result, nil
		}

		after, err := readRange(ctx, s, out)
		if err == nil {
			return out.Result, s.recorder.Record(s.Targets[0].Table, image.Image{}, after)
		}
		if !errors.Is(err, plan.ErrKeyUnknown) {
			return session.Result{}, err
		}
		if err := s.Rerun(ctx, retry.InterleavedKeys, err, checkpoint); err != nil {
			return session.Result{}, err
		}
	}
}

// readRange reads the rows of an INSERT whose keys were generated. It reads them by key if the keys are known to be
// consecutive, and otherwise by a range scan.
func readRange(ctx context.Context, s *Step, out outcome) (after image.Image, err error) {
	table := s.Targets[0].Table
	d := s.dialect
	scattered := len(table.PrimaryKey) > 1 || out.count > s.caps.MaxKeys
	if !scattered && out.count > 1 {
		scattered, err = s.keyFinder().Interleaves(ctx, s.Session)
		if err != nil {
			return after, err
		}
	}
	if !scattered { // Prefer a read by keys, which does not start a snapshot.
		// Make a blank key with a single column for each row. readInserted fills in the generated values.
		blankKeys := slices.Collect(slices.Chunk(make([]any, out.count), 1))
		return readInserted(ctx, s, out, blankKeys, 0 /* generated */, out.count)
	}

	listed := len(s.Statement.Rows) // the number of rows in VALUES
	first, increment, err := generatedKeys(ctx, s, out, max(listed, 1))
	if err != nil {
		return after, keyUnknown(table, "%w", err)
	}
	key := d.Quote(table.PrimaryKey[s.Generated])
	from := s.Build().Text(table.Quoted(d.ID())+" WHERE "+key+" >= ?", first)
	if listed > 0 {
		from.Text(" AND "+key+" < ?", first+int64(listed)*increment)
	}
	after, err = s.Reader.Select(ctx, table, image.Columns(table), from.SQL+d.NoLimit(), from.Args)
	if err != nil {
		return after, fmt.Errorf("after image of table %s: %w", table.Name, err)
	}
	if len(after.Rows) > out.count {
		after = withoutCommitted(ctx, s, after)
	}
	if len(after.Rows) != out.count {
		return after, keyUnknown(table, "%d rows were inserted, %d are found from key %d on, because other transactions insert rows too; "+
			"try again, or use REPEATABLE READ", out.count, len(after.Rows), first)
	}
	return after, nil
}

// withoutCommitted removes the rows that another connection sees, because other transactions have inserted those. If it
// cannot tell, it returns all rows.
func withoutCommitted(ctx context.Context, s *Step, rows image.Image) image.Image {
	table := s.Targets[0].Table
	keys, err := rowread.Keys(table, rows)
	if err != nil {
		return rows
	}
	committed, err := committedRows(ctx, s, rowread.KeyColumns(table), keys)
	if err != nil {
		return rows
	}
	own, err := withoutRows(table, rows, committed)
	if err != nil {
		return rows
	}
	return own
}
