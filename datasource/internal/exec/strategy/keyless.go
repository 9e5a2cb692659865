package strategy

import (
	"context"
	"fmt"
	"hash/fnv"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/internal/exec/session"
)

// keylessReturning implements plan.KeylessReturning, for an INSERT into a table
// without a primary key. A rollback needs the new rows (the after image) in order to
// delete them. They cannot be read back without a key, so the INSERT returns all of
// their columns.
func keylessReturning(ctx context.Context, s *Step) (session.Result, error) {
	out, err := s.send(ctx, s.returningKeyless())
	if err != nil {
		return session.Result{}, err
	}
	after, err := s.recordKeyless(out.Extra)
	if err != nil {
		return session.Result{}, err
	}
	return withOwnInsertID(ctx, s, out, after)
}

// returningKeyless builds the INSERT with all image columns added to its RETURNING clause.
func (s *Step) returningKeyless() session.Command {
	columns := image.Columns(s.Targets[0].Table)
	return s.withExtraColumns(s.dialect.SelectList("", columns), len(columns))
}

// recordKeyless decodes the columns that returningKeyless added, records them as inserted rows, and returns the after
// image.
func (s *Step) recordKeyless(rows [][]any) (image.Image, error) {
	table := s.Targets[0].Table
	after, err := s.Reader.Decode(table, image.Columns(table), rows, 0 /* offset */)
	if err != nil {
		return after, err
	}
	return after, s.recorder.Record(table, image.Image{}, after)
}

// withOwnInsertID sets the last insert ID of an INSERT to which AT may have added RETURNING. The application must get
// the ID that its original statement would have reported.
//
// On servers with the AutoIncrement capability, that ID is a value from the statement's own rows, or 0. It is taken
// from the after image, because the session's LAST_INSERT_ID() may belong to an earlier statement. In all other cases
// withOwnInsertID calls withInsertID.
func withOwnInsertID(ctx context.Context, s *Step, out outcome, after image.Image) (session.Result, error) {
	if s.Statement.Returns || !s.caps.AutoIncrement {
		return withInsertID(ctx, s, out)
	}
	id := "0"
	for _, c := range s.Targets[0].Table.Columns {
		if c.AutoIncrement && len(after.Rows) > 0 {
			f, _ := after.Rows[0].Field(c.Name)
			id = dialect.Text(f.Value)
		}
	}
	out.Summary = insertSummary{session.Affected(out.count), id}
	return out.Result, nil
}

// keylessPredicted implements plan.KeylessPredicted, for a table without a primary key on a server without RETURNING.
// It computes the after image from the statement's values, and fails if the server stored different values.
func keylessPredicted(ctx context.Context, s *Step) (session.Result, error) {
	t := s.Targets[0]
	predictor := s.dialect.(dialect.RowPredictor)
	columns := t.StoredColumns()
	rows := s.Keys // For this strategy, Keys holds whole rows.
	strict, err := predictor.PredictRows(ctx, s.Session, t.Table, columns, rows)
	if err != nil {
		return session.Result{}, err
	}

	// A prepared statement may convert its arguments to the types of its previous execution. Put a hash of the argument
	// types into the text, so that each combination of types is prepared separately.
	types := fnv.New64a()
	for _, arg := range s.Args {
		_, _ = fmt.Fprintf(types, "%T,", arg) // writing to a hash cannot fail
	}
	s.Request.SQL = fmt.Sprintf("/* %x */ %s", types.Sum64(), s.Request.SQL)
	out, err := s.run(ctx)
	if err != nil {
		return session.Result{}, err
	}

	if !strict || t.Statement.Conflict != 0 { // the server may have adjusted values or skipped rows
		warning, err := predictor.Adjusted(ctx, s.Session)
		if err != nil {
			return session.Result{}, err
		}
		if warning != "" || out.count != len(rows) {
			return session.Result{}, keyUnknown(t.Table, "it has none, and the rows were not stored as given (%s); pass values that fit", warning)
		}
	}

	if s.Generated >= 0 { // the position of a column whose values the server generates
		first, increment, err := generatedKeys(ctx, s, out, len(rows))
		if err != nil {
			return session.Result{}, keyUnknown(t.Table, "%w", err)
		}
		for i, row := range rows {
			row[s.Generated] = first + int64(i)*increment
		}
	}
	after, err := s.Reader.Decode(t.Table, columns, rows, 0 /* offset */)
	if err != nil {
		return session.Result{}, err
	}
	return out.Result, s.recorder.Record(t.Table, image.Image{}, after)
}
