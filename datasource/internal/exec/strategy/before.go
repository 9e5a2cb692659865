package strategy

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/internal/plan"
	"github.com/qiao-tx/qiao/datasource/internal/rowread"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/datasource/wrap"
)

// before is what a statement is about to change in one target. All of these rows are locked.
type before struct {
	plan.Target
	rows image.Image
	// cascade has the rows that foreign keys may change along with them.
	cascade *cascade
}

// readBefore takes the before image of an UPDATE or DELETE, and refuses what that shows to be unsafe.
func readBefore(ctx context.Context, s *Step, t plan.Target) (b before, err error) {
	b.Target = t
	t, b.rows, err = lockBefore(ctx, s, t)
	if err != nil {
		return b, fmt.Errorf("before image of table %s: %w", t.Table.Name, wrap.Unanswered(err))
	}
	err = checkBefore(ctx, s, t, b.rows)
	if err == nil {
		b.cascade, err = findCascade(ctx, s, t, b.rows)
	}
	if err == nil && (s.Strategy == plan.Images || s.Strategy == plan.ImageReturning) && len(b.rows.Rows) < max(len(s.KnownRows().Rows), 1) {
		err = s.expectLateRows(ctx)
	}
	return b, err
}

// checkBefore refuses a change of rows that could not be recorded or undone.
func checkBefore(ctx context.Context, s *Step, t plan.Target, rows image.Image) (err error) {
	err = s.Journal.CheckSize(t.Table, rows)
	if err == nil && t.Statement.Kind == sqlparse.Delete {
		err = s.Session.Source.UndoLog.CheckRestorable(t.Table, rows)
	}
	if err != nil {
		return err
	}
	return checkKeysStay(ctx, s, t, rows)
}

// lockBefore reads and locks the rows of a target. ORMs assign all columns, also those that foreign keys refer to. If
// these keep their values, the statement does not wait for referring rows, so neither may its image. The returned
// target then lacks them.
func lockBefore(ctx context.Context, s *Step, t plan.Target) (plan.Target, image.Image, error) {
	columns := image.SharedColumns(t.Table)
	cascades := func(rows image.Image) bool { return len(withoutKept(s, t, rows).Cascades()) > 0 }
	if s.caps.ReturnsImages && t.View == nil && len(t.Table.Triggers) == 0 && len(t.Cascades()) > 0 && !cascades(image.Image{}) {
		query := s.Matching(t, columns) // without a lock, since raising one may deadlock
		values, err := s.Session.Query(ctx, query.SQL, query.Args...)
		if err != nil {
			return t, image.Image{}, err
		}
		rows, err := decodeTarget(ctx, s, t, columns, values, 0)
		if err == nil && !cascades(rows) {
			rows, err = readMatching(ctx, s, withoutKept(s, t, rows), columns)
		}
		if err != nil || !cascades(rows) {
			return withoutKept(s, t, rows), rows, err
		}
	}
	rows, err := readMatching(ctx, s, t, columns)
	return t, rows, err
}

// withoutKept drops the assignments that certainly leave all of the rows as they are.
func withoutKept(s *Step, t plan.Target, rows image.Image) plan.Target {
	st := *t.Statement
	st.Set = nil
	st.SetTo = nil
	for i, name := range t.Statement.Set {
		to := t.Statement.SetTo[i]
		kept := to.Kind == sqlparse.ValueSame
		if value := dialect.Plain(s.Given(to)); value != nil {
			c, _ := t.Table.Column(name)
			switch stored, err := s.dialect.Stored(c, value); stored.(type) {
			case string, int32, int64, image.UUID:
				kept = err == nil && !slices.ContainsFunc(rows.Rows, func(row image.Row) bool {
					f, _ := row.Field(name)
					return f.Value != stored
				})
			}
		}
		if !kept {
			st.Set = append(st.Set, name)
			st.SetTo = append(st.SetTo, to)
		}
	}
	t.Statement = &st
	return t
}

// readMatching reads and locks the rows of a target that the statement's own clauses choose.
func readMatching(ctx context.Context, s *Step, t plan.Target, columns []schema.Column) (image.Image, error) {
	if t.View != nil {
		columns = t.View.Columns
	}
	query := s.Locking(t, columns)
	values, err := s.Reader.Session.Query(ctx, query.SQL, query.Args...)
	if err != nil {
		return image.Image{}, err
	}
	return decodeTarget(ctx, s, t, columns, values, 0)
}

// decodeTarget converts result columns from offset on into rows of a target's table. A view gives keys only.
func decodeTarget(ctx context.Context, s *Step, t plan.Target, columns []schema.Column, values [][]any, offset int) (image.Image, error) {
	if s.Statement.Joined != nil { // an outer join may find no row
		key := offset + slices.IndexFunc(columns, func(c schema.Column) bool { return t.Table.IsKey(c.Name) })
		values = slices.DeleteFunc(slices.Clone(values), func(row []any) bool { return row[key] == nil })
	}
	rows, err := s.Reader.Decode(t.Named(), columns, values, offset)
	switch {
	case err != nil:
	case s.Statement.Joined != nil:
		return distinct(t.Table, rows)
	case t.View != nil:
		keys, err := rowread.Keys(t.View, rows)
		if err != nil {
			return rows, err
		}
		return s.Reader.ByKeys(ctx, t.Table, keys)
	}
	return rows, err
}

// without returns those of rows that are not among others, each once.
func without(table *schema.Table, rows, others image.Image) (image.Image, error) {
	_, rest, err := image.Split(table, rows, others)
	return rest, err
}

func distinct(table *schema.Table, rows image.Image) (image.Image, error) {
	if len(rows.Rows) == 1 {
		_, err := rows.Rows[0].Key(table)
		return rows, err
	}
	return without(table, rows, image.Image{})
}

// readAfter reads those of the rows that exist after the statement.
func readAfter(ctx context.Context, s *Step, table *schema.Table, rows image.Image) (image.Image, error) {
	after, err := s.Reader.Current(ctx, table, rows)
	if err != nil {
		return after, fmt.Errorf("after image of table %s: %w", table.Name, err)
	}
	return after, nil
}

// checkKeysStay lets an UPDATE give a key column the value that it has, as programs do that write whole rows back.
func checkKeysStay(ctx context.Context, s *Step, t plan.Target, rows image.Image) error {
	for i, name := range t.Statement.Set {
		if len(rows.Rows) == 0 || !t.Table.IsKey(name) || t.Statement.SetTo[i].Kind == sqlparse.ValueSame {
			continue
		}
		c, _ := t.Table.Column(name)
		stays := func(value any) bool {
			stored, err := s.dialect.Stored(c, value)
			return err == nil && !slices.ContainsFunc(rows.Rows, func(row image.Row) bool {
				f, _ := row.Field(name)
				return !image.Equal(f.Value, stored)
			})
		}
		value := dialect.Plain(s.Given(t.Statement.SetTo[i]))
		if _, isTime := value.(time.Time); isTime || s.caps.ReturnsImages && !stays(value) {
			// The driver and the column decide what is written.
			written, err := s.Session.Query(ctx, "SELECT "+image.SelectArgument(s.dialect.ID(), c), value)
			if err != nil {
				return fmt.Errorf("the value for the key column %s of table %s: %w", name, t.Table.Name, err)
			}
			value = written[0][0]
		}
		if !stays(value) {
			return plan.KeyChanged(t.Table, c.Name)
		}
	}
	return nil
}
