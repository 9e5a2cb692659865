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
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

func insertByKeys(ctx context.Context, s *Step) (_ session.Result, err error) {
	t := s.Targets[0]
	var existing image.Image
	selected := t.Statement.Selected != nil // its query runs a second time, and might give other rows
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
	made := len(s.Keys)
	if selected && (out.count != made || len(existing.Rows) > 0) {
		return session.Result{}, journal.RowsMoved(t.Table, "%d rows inserted, %d were looked up, %d of them there before", out.count, made, len(existing.Rows))
	}
	if t.Statement.Conflict == sqlparse.Skip { // for any constraint; the keys of skipped rows stay unused
		made = out.count
	}
	after, err := readInserted(ctx, s, out, s.Keys, s.Generated, made)
	if err != nil {
		return session.Result{}, err
	}
	return out.Result, s.recorder.Record(t.Table, image.Image{}, after)
}

// readInserted reads the made rows among keys, whose part at the position generated it fills in, unless that is -1.
func readInserted(ctx context.Context, s *Step, out outcome, keys [][]any, generated, made int) (after image.Image, err error) {
	table := s.Targets[0].Table
	if made == 0 {
		return after, nil
	}
	if generated >= 0 {
		c, _ := table.Column(table.PrimaryKey[generated])
		first, distance, err := generatedKeys(ctx, s, out, len(keys))
		for i := 0; i < len(keys) && err == nil; i++ {
			keys[i][generated], err = s.dialect.Typed(c, first+int64(i)*distance)
		}
		if err != nil {
			return after, keyUnknown(table, "%w", err)
		}
	}
	after, err = s.Reader.ByKeys(ctx, table, keys)
	if err != nil {
		return after, fmt.Errorf("after image of table %s: %w", table.Name, err)
	}
	if len(after.Rows) != made {
		return after, keyUnknown(table, "%d rows were inserted, %d are found by their keys", made, len(after.Rows))
	}
	return after, nil
}

func generatedKeys(ctx context.Context, s *Step, out outcome, n int) (first, distance int64, err error) {
	reported, err := out.LastInsertId()
	if err != nil {
		return 0, 0, err
	}
	return s.keyFinder().GeneratedKeys(ctx, s.Session, reported, n)
}

func insertReturning(ctx context.Context, s *Step) (session.Result, error) {
	out, rows, err := runReturningKeys(ctx, s)
	if err != nil {
		return session.Result{}, err
	}
	t := s.Targets[0]
	after := rows[0]
	if t.View == nil {
		after, err = readAfter(ctx, s, t.Table, after)
	}
	if err == nil && len(after.Rows) != out.count {
		err = keyUnknown(t.Table, "%d rows were inserted, %d are found by their keys", out.count, len(after.Rows))
	}
	if err == nil {
		err = s.recorder.Record(t.Table, image.Image{}, after)
	}
	if err != nil {
		return session.Result{}, err
	}
	return withOwnInsertID(ctx, s, out, after)
}

// withInsertID completes the summary of an INSERT that ran as a query, for a caller who wants no rows.
func withInsertID(ctx context.Context, s *Step, out outcome) (session.Result, error) {
	if s.Request.Query || s.caps.ReturnsImages {
		return out.Result, nil
	}
	text, err := dialect.QueryText(ctx, s.Session, s.keyFinder().LastInsertID())
	out.Summary = inserted{session.Affected(out.count), text}
	return out.Result, err
}

type inserted struct {
	session.Affected
	id string
}

func (r inserted) LastInsertId() (int64, error) { return dialect.Int(r.id) }

// insertByRange runs an INSERT whose generated keys ascend from the reported one. If other transactions take keys in
// between, the count shows it, and the statement runs again: the snapshot has begun by then, and hides their new rows.
// Beginning it earlier would show the program older rows than the statement has waited for.
func insertByRange(ctx context.Context, s *Step) (session.Result, error) {
	checkpoint, err := s.Mark(ctx, "qiao_generated")
	if err != nil {
		return session.Result{}, err
	}
	for {
		out, err := s.run(ctx)
		if err != nil || out.count == 0 {
			return out.Result, err
		}
		after, err := readRange(ctx, s, out)
		if err == nil {
			return out.Result, s.recorder.Record(s.Targets[0].Table, image.Image{}, after)
		}
		if errors.Is(err, plan.ErrKeyUnknown) {
			err = s.Rerun(ctx, retry.InterleavedKeys, err, checkpoint)
		}
		if err != nil {
			return session.Result{}, err
		}
	}
}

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
	if !scattered { // a read by keys needs no snapshot
		return readInserted(ctx, s, out, slices.Collect(slices.Chunk(make([]any, out.count), 1)), 0, out.count)
	}
	listed := len(s.Statement.Rows)
	first, distance, err := generatedKeys(ctx, s, out, max(listed, 1))
	if err != nil {
		return after, keyUnknown(table, "%w", err)
	}
	key := d.Quote(table.PrimaryKey[s.Generated])
	from := s.Build().Text(table.Quoted(d.ID())+" WHERE "+key+" >= ?", first)
	if listed > 0 {
		from.Text(" AND "+key+" < ?", first+int64(listed)*distance)
	}
	after, err = s.Reader.Select(ctx, table, image.Columns(table), from.SQL+d.NoLimit(), from.Args)
	if err != nil {
		return after, fmt.Errorf("after image of table %s: %w", table.Name, err)
	}
	if len(after.Rows) != out.count {
		return after, keyUnknown(table, "%d rows were inserted, %d are found from key %d on, because other transactions insert rows too; "+
			"try again, or use REPEATABLE READ", out.count, len(after.Rows), first)
	}
	return after, nil
}
