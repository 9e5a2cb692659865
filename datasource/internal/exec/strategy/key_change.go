package strategy

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/internal/plan"
	"github.com/qiao-tx/qiao/datasource/internal/rowread"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// An UPDATE may assign columns of the primary key. Mostly it assigns their current values, because many programs write whole
// rows back. Otherwise AT must know which old row becomes which new row, and no database reports that. So it predicts each
// row's new key before the statement: from a constant, or with a query that evaluates the assigned expression. This file
// makes the prediction. key_change_record.go checks it after the statement.

// errKeyNotPredictable means that only the statement itself can compute the new keys.
var errKeyNotPredictable = errors.New("its new value cannot be computed beforehand")

// keyChange describes how an UPDATE changes the primary keys of its before image.
type keyChange struct {
	// newKeys holds the predicted key of each row of the before image, in the same order. It is empty if the image has one row,
	// whose new key the statement returns.
	newKeys image.Image
}

// predictKeyChange returns nil if the statement keeps the primary keys of rows, which are the before image of t. It refuses
// a statement whose new keys cannot be known.
func predictKeyChange(ctx context.Context, s *Step, t plan.Target, rows image.Image) (*keyChange, error) {
	var change *keyChange
	for i, name := range t.Statement.Set {
		to := t.Statement.SetTo[i]
		if len(rows.Rows) == 0 || !t.Table.IsKey(name) || to.Kind == sqlparse.ValueSame {
			continue
		}
		c, _ := t.Table.Column(name)
		values, err := predictValues(ctx, s, t, c, to, rows)
		if errors.Is(err, errKeyNotPredictable) {
			if s.ReturnsNewKey(t) && len(rows.Rows) == 1 {
				return &keyChange{}, nil
			}
			return nil, plan.KeyChanged(t.Table, c.Name, err.Error())
		}
		if err != nil {
			return nil, fmt.Errorf("the value for the key column %s of table %s: %w", name, t.Table.Name, err)
		}
		if keepsValues(rows, c.Name, values) {
			continue
		}
		if t.Statement.Ignores || s.Statement.Ignores {
			return nil, plan.KeyChanged(t.Table, c.Name, "with IGNORE, the server decides which rows keep their keys")
		}
		if change == nil {
			change = &keyChange{newKeys: onlyKeys(t.Table, rows)}
		}
		for j, key := range change.newKeys.Rows {
			key[slices.IndexFunc(key, func(f image.Field) bool { return f.Name == c.Name })].Value = values[j]
		}
	}
	return change, nil
}

// predictValues returns the value that the assignment of to stores in column c, for each of rows.
func predictValues(ctx context.Context, s *Step, t plan.Target, c schema.Column, to sqlparse.Value, rows image.Image) ([]any, error) {
	if to.Kind == sqlparse.ValueExpr {
		return evaluateForRows(ctx, s, t, c, to.Expr, rows)
	}
	value := dialect.Plain(s.Given(to))
	if value == nil {
		return nil, errKeyNotPredictable
	}
	forEachRow := func(value any) ([]any, error) {
		stored, err := s.dialect.Stored(c, value)
		if err != nil {
			return nil, errKeyNotPredictable
		}
		return slices.Repeat([]any{stored}, len(rows.Rows)), nil
	}
	values, err := forEachRow(value)
	if _, isTime := value.(time.Time); !isTime && (!s.caps.ReturnsImages || err == nil && keepsValues(rows, c.Name, values)) {
		return values, err
	}
	// The stored value depends on how the driver encodes the argument and on the column's type, so let the database convert it.
	written, err := s.Session.Query(ctx, "SELECT "+image.SelectArgument(s.dialect.ID(), c), value)
	if err != nil {
		return nil, err
	}
	return forEachRow(written[0][0])
}

// evaluateForRows has the database compute an assigned expression for each of rows.
func evaluateForRows(ctx context.Context, s *Step, t plan.Target, c schema.Column, e sqlparse.Expr, rows image.Image) ([]any, error) {
	if !s.Predictable(e) {
		return nil, errKeyNotPredictable
	}
	keys, err := rowread.Keys(t.Table, rows)
	if err != nil {
		return nil, err
	}
	columns := rowread.KeyColumns(t.Named())
	byKey := map[string]any{}
	for _, query := range s.Evaluating(t, c, e, keys) {
		results, err := s.Session.Query(ctx, query.SQL, query.Args...)
		if err != nil {
			return nil, err
		}
		for _, result := range results {
			if result[0] == nil { // An outer join has found no row of the table.
				continue
			}
			row, err := s.dialect.FromRow(t.Named(), columns, result)
			if err != nil {
				return nil, err
			}
			value, err := storedResult(s.dialect, c, result[len(columns)])
			if err != nil || value == nil {
				return nil, errKeyNotPredictable
			}
			id := image.KeyID(t.Named(), row)
			if earlier, found := byKey[id]; found && !image.Equal(earlier, value) {
				return nil, fmt.Errorf("%w, because the join gives a row several values", errKeyNotPredictable)
			}
			byKey[id] = value
		}
	}

	values := make([]any, len(rows.Rows))
	for i, row := range rows.Rows {
		var found bool
		values[i], found = byKey[image.KeyID(t.Table, row)]
		if !found { // The row has stopped matching the join.
			old, _ := row.Field(c.Name)
			values[i] = old.Value
		}
	}
	return values, nil
}

// storedResult converts the result of an expression to the value that column c will store. It fails if an integer column
// would have to round the result, because the rules for that differ.
func storedResult(d dialect.Dialect, c schema.Column, result any) (any, error) {
	value, err := plan.Stored(d, c, result)
	if err == nil {
		return value, nil
	}
	if whole, fraction, _ := strings.Cut(dialect.Text(result), "."); strings.Trim(fraction, "0") == "" { // MySQL's 10 / 2 is 5.0000.
		return d.Stored(c, whole)
	}
	return nil, err
}

// keepsValues reports whether each row already has its element of values in a column.
func keepsValues(rows image.Image, column string, values []any) bool {
	return slices.EqualFunc(rows.Rows, values, func(row image.Row, value any) bool {
		f, _ := row.Field(column)
		return image.Equal(f.Value, value)
	})
}

// onlyKeys returns a copy of rows with only the columns of the primary key.
func onlyKeys(table *schema.Table, rows image.Image) image.Image {
	keys := image.Image{Table: rows.Table, Rows: make([]image.Row, len(rows.Rows))}
	for i, row := range rows.Rows {
		keys.Rows[i] = slices.DeleteFunc(slices.Clone(row), func(f image.Field) bool { return !table.IsKey(f.Name) })
	}
	return keys
}

// prepareKeyChange returns t as a target whose keys change. The plan had assumed that they stay, so foreign keys to them
// now need a schema check, and rows that keep new references out.
func prepareKeyChange(ctx context.Context, s *Step, t plan.Target, rows image.Image) (plan.Target, error) {
	i := slices.IndexFunc(s.Targets, func(other plan.Target) bool { return other.Statement == t.Statement })
	s.Targets = slices.Clone(s.Targets)
	s.Targets[i].ChangesKeys = true
	t = s.Targets[i]
	if err := t.CheckKeyChange(); err != nil && !s.LocksOnly {
		s.RefusedByCache = true // A stale cached schema may be the cause, so the executor may reload it and retry.
		return t, err
	}
	s.Verify(t.Table, t.Updated())
	if !s.caps.ReturnsImages { // Only PostgreSQL has a weaker row lock.
		return t, s.Session.Flush(ctx)
	}
	_, err := s.Reader.ForChange(t.Table, nil /* the lock of a delete */).Current(ctx, t.Table, rows)
	return t, err
}
