package strategy

import (
	"context"
	"fmt"
	"slices"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/internal/plan"
	"github.com/qiao-tx/qiao/datasource/internal/rowread"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/datasource/wrap"
)

// beforeImage holds the before image of one target (a table that the statement
// changes): the rows that the statement is about to change, with their current
// values. A rollback restores the rows from it. All of these rows are locked in the
// database.
//
// The functions in this file take a Step, which holds the statement, its plan and
// its connection.
type beforeImage struct {
	plan.Target
	rows image.Image
	// cascade holds the rows that foreign key actions may change along with rows.
	cascade *cascade
	// restricts is true if the statement must be restricted to the keys of rows; see late_rows.go.
	restricts bool
	// keyChange is nil unless the statement changes the primary keys of rows.
	keyChange *keyChange
}

// readBefore reads and locks the before image of an UPDATE or DELETE, together with the rows that foreign keys will
// change. It refuses the statement if these rows show that it could not be undone.
func readBefore(ctx context.Context, s *Step, t plan.Target) (b beforeImage, err error) {
	b.Target = t
	if err := verifyChosenRows(ctx, s, t); err != nil {
		return b, err
	}
	t, b.rows, err = lockBefore(ctx, s, t)
	if err != nil {
		return b, fmt.Errorf("before image of table %s: %w", t.Table.Name, wrap.Unanswered(err))
	}
	if err := checkBefore(s, t, b.rows); err != nil {
		return b, err
	}
	b.keyChange, err = predictKeyChange(ctx, s, b.Target, b.rows)
	if err == nil && b.keyChange != nil {
		b.Target, err = prepareKeyChange(ctx, s, b.Target, b.rows)
		t = b.Target
	}
	if err != nil {
		return b, err
	}
	b.cascade, err = findCascade(ctx, s, t, b.rows)
	if err == nil && (s.Strategy == plan.Images || s.Strategy == plan.ImageReturning) {
		b.restricts, err = s.restrictToImage(ctx, b)
	}
	return b, err
}

// checkBefore refuses a statement whose before image is too large to record, or holds deleted rows that a rollback could
// not insert again.
func checkBefore(s *Step, t plan.Target, rows image.Image) error {
	if err := s.Journal.CheckSize(t.Table, rows); err != nil {
		return err
	}
	if t.Statement.Kind == sqlparse.Delete {
		return s.Session.Source.UndoLog.CheckRestorable(t.Table, rows)
	}
	return nil
}

// lockBefore reads and locks the rows of a target. It also returns the target to use in the search for cascades.
//
// ORMs often assign every column, including columns that foreign keys refer to. If these columns keep their values, the
// statement itself does not wait for the referring rows, so the query for its image must not wait for them either. In
// that case lockBefore takes a weaker lock, and removes the assignments that change nothing from the returned target.
func lockBefore(ctx context.Context, s *Step, t plan.Target) (plan.Target, image.Image, error) {
	columns := image.SharedColumns(t.Table)
	// stillCascades reports whether foreign keys may act, even without the assignments that leave rows unchanged.
	stillCascades := func(rows image.Image) bool { return len(withoutNoopAssignments(s, t, rows).Cascades()) > 0 }

	// This applies only to PostgreSQL (ReturnsImages). With an empty image, every
	// assignment of a known value counts as changing nothing. So the last condition
	// asks whether cascades could be avoided at best.
	plainTable := t.View == nil && len(t.Table.Triggers) == 0
	mayAvoidCascades := s.caps.ReturnsImages && plainTable && len(t.Cascades()) > 0 && !stillCascades(image.Image{})
	if mayAvoidCascades {
		query := s.Matching(t, columns) // The first read takes no lock, because upgrading a lock later could deadlock.
		values, err := s.Session.Query(ctx, query.SQL, query.Args...)
		if err != nil {
			return t, image.Image{}, err
		}
		rows, err := decodeTarget(ctx, s, t, columns, values, 0 /* offset */)
		if err != nil {
			return t, rows, err
		}
		if !stillCascades(rows) {
			// Take the weaker lock, and check again, because the rows may have changed since the first read.
			rows, err = readMatching(ctx, s, withoutNoopAssignments(s, t, rows), columns)
			if err != nil {
				return t, rows, err
			}
			if !stillCascades(rows) {
				return withoutNoopAssignments(s, t, rows), rows, nil
			}
		}
	}

	rows, err := readMatching(ctx, s, t, columns)
	return t, rows, err
}

// withoutNoopAssignments returns a copy of t without the assignments that certainly change none of the rows. An example is SET
// code = 'a' when every row already has the code 'a'.
func withoutNoopAssignments(s *Step, t plan.Target, rows image.Image) plan.Target {
	st := *t.Statement
	st.Set = nil
	st.SetTo = nil
	for i, name := range t.Statement.Set {
		to := t.Statement.SetTo[i]
		isNoop := to.Kind == sqlparse.ValueSame
		if value := dialect.Plain(s.Given(to)); value != nil {
			c, _ := t.Table.Column(name)
			stored, err := s.dialect.Stored(c, value)
			switch stored.(type) {
			case string, int32, int64, image.UUID: // only values of these types are compared
				hasOtherValue := func(row image.Row) bool {
					f, _ := row.Field(name)
					return f.Value != stored
				}
				isNoop = err == nil && !slices.ContainsFunc(rows.Rows, hasOtherValue)
			}
		}
		if !isNoop {
			st.Set = append(st.Set, name)
			st.SetTo = append(st.SetTo, to)
		}
	}
	t.Statement = &st
	return t
}

// readMatching reads and locks the rows of a target that the statement's WHERE, ORDER BY and LIMIT select.
func readMatching(ctx context.Context, s *Step, t plan.Target, columns []schema.Column) (image.Image, error) {
	if t.View != nil {
		columns = t.View.Columns
	}
	query := s.Locking(t, columns)
	values, err := s.Reader.Session.Query(ctx, query.SQL, query.Args...)
	if err != nil {
		return image.Image{}, err
	}
	return decodeTarget(ctx, s, t, columns, values, 0 /* offset */)
}

// decodeTarget converts the result columns that start at offset into rows of the target's table. If the statement uses
// a view, the result has only primary keys, and decodeTarget reads the full rows from the underlying table.
func decodeTarget(ctx context.Context, s *Step, t plan.Target, columns []schema.Column, values [][]any, offset int) (image.Image, error) {
	if s.Statement.Joined != nil { // An outer join yields a NULL key if the table has no matching row.
		key := offset + slices.IndexFunc(columns, func(c schema.Column) bool { return t.Table.IsKey(c.Name) })
		values = slices.DeleteFunc(slices.Clone(values), func(row []any) bool { return row[key] == nil })
	}
	rows, err := s.Reader.Decode(t.Named(), columns, values, offset)
	if err != nil {
		return rows, err
	}
	switch {
	case s.Statement.Joined != nil:
		return distinct(t.Table, rows)
	case t.View != nil:
		keys, err := rowread.Keys(t.View, rows)
		if err != nil {
			return rows, err
		}
		return s.Reader.ByKeys(ctx, t.Table, keys)
	}
	return rows, nil
}

// withoutRows returns the rows whose primary keys do not occur in others. The result has no duplicates.
func withoutRows(table *schema.Table, rows, others image.Image) (image.Image, error) {
	_, rest, err := image.Split(table, rows, others)
	return rest, err
}

// distinct removes rows with duplicate primary keys. It fails if a row lacks its key.
func distinct(table *schema.Table, rows image.Image) (image.Image, error) {
	if len(rows.Rows) == 1 {
		_, err := rows.Rows[0].Key(table)
		return rows, err
	}
	return withoutRows(table, rows, image.Image{})
}

// readAfter reads the given rows again by primary key, to get their after image. Rows that no longer exist are omitted.
func readAfter(ctx context.Context, s *Step, table *schema.Table, rows image.Image) (image.Image, error) {
	after, err := s.Reader.Current(ctx, table, rows)
	if err != nil {
		return after, fmt.Errorf("after image of table %s: %w", table.Name, err)
	}
	return after, nil
}
