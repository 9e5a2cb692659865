package at

import (
	"context"
	"database/sql/driver"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/meta"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/datasource/wrap"
)

// view is a view of one table, through which the database changes that table's rows. The images are
// those of the table. The view has to show the primary key, by which its rows are found there.
type view struct {
	table *schema.Table
	// key describes the columns of the primary key as the view shows them.
	key *schema.Table
	// on is the statement as if it named the table and its columns. Its clauses are still those of
	// the view.
	on *sqlparse.Statement
}

// throughView carries out a statement that was refused because its table is none, if that is a
// view of one. Rows are nil unless the statement had to be run as a query.
func (t *localTx) throughView(ctx context.Context, refusal error, st *sqlparse.Statement, args []driver.NamedValue, run func(context.Context) (driver.Result, error), text execText) (*wrap.KeptRows, driver.Result, error) {
	if t.lost != nil || st.Joined != nil || st.Wrapped != nil {
		return nil, nil, refusal
	}
	v, err := t.view(ctx, st)
	if err != nil {
		return nil, nil, err
	}
	adds := st.Head != "" && (st.Kind == sqlparse.Insert || st.Kind == sqlparse.SelectForUpdate)
	switch {
	case v == nil, adds && st.Conflict != 0:
		return nil, nil, refusal
	case adds:
		rows, err := t.tellKeys(ctx, v, st, args)
		return rows, nil, err
	case st.Kind == sqlparse.Insert:
		result, err := t.protectIn(ctx, v.table, v.on, args, run, text)
		return nil, result, err
	}
	result, err := t.changeShown(ctx, v, st, args, run, text)
	return nil, result, err
}

// view finds the table beneath a view. It is nil if there is not one, or if the view does not show
// what is needed of it.
func (t *localTx) view(ctx context.Context, st *sqlparse.Statement) (*view, error) {
	d := t.dialect()
	query, err := meta.ViewQuery(ctx, catalogue{t.conn}, d, st.Schema, st.Table)
	if err != nil || query == "" {
		return nil, err
	}
	shown, ok, err := sqlparse.ReadView(d, query)
	if err != nil || !ok {
		return nil, err
	}
	on := *st
	on.Schema, on.Table, on.Alias = shown.Schema, shown.Table, ""
	if d == schema.MySQL && t.conn.res.isDatabase(on.Schema) {
		on.Schema = ""
	}
	if st.Kind == sqlparse.Insert && st.Columns == nil {
		for _, c := range shown.Columns {
			on.Columns = append(on.Columns, c.Of)
		}
	} else if on.Columns, ok = namedBeneath(shown, st.Columns); !ok {
		return nil, nil
	}
	if on.Set, ok = namedBeneath(shown, st.Set); !ok {
		return nil, nil
	}
	v := &view{on: &on, key: &schema.Table{Schema: st.Schema, Name: st.Table}}
	if v.table, err = t.table(ctx, &on); err != nil {
		return nil, fmt.Errorf("the view %s: %w", st.Table, err)
	}
	for _, name := range v.table.PrimaryKey {
		c, _ := v.table.Column(name)
		c.Name = ""
		for _, column := range shown.Columns {
			if strings.EqualFold(column.Of, name) {
				c.Name = column.Name
			}
		}
		if c.Name == "" {
			return nil, nil
		}
		v.key.Columns, v.key.PrimaryKey = append(v.key.Columns, c), append(v.key.PrimaryKey, c.Name)
	}
	return v, nil
}

// namedBeneath gives columns of a view the names that they have in the table.
func namedBeneath(v sqlparse.View, names []string) (beneath []string, ok bool) {
	for _, name := range names {
		of := ""
		for _, c := range v.Columns {
			if strings.EqualFold(c.Name, name) {
				of = c.Of
			}
		}
		if of == "" {
			return nil, false
		}
		beneath = append(beneath, of)
	}
	return beneath, true
}

// tellKeys runs an INSERT or a SELECT … FOR UPDATE that also answers with the keys of its rows.
func (t *localTx) tellKeys(ctx context.Context, v *view, st *sqlparse.Statement, args []driver.NamedValue) (*wrap.KeptRows, error) {
	inner, err := t.conn.queryInner(ctx, st.Head+image.SelectList(t.dialect(), st.Qualifier(), v.key.Columns)+st.Tail, args)
	if err != nil {
		return nil, err
	}
	rows, ours, err := wrap.Keep(inner, len(v.key.Columns))
	if err != nil {
		return nil, err
	}
	if !st.Returns {
		rows.Hide()
	}
	found := image.Image{Table: v.table.FullName()}
	for _, values := range ours {
		row, err := image.FromRow(t.dialect(), v.key, v.key.Columns, values)
		if err != nil {
			return nil, fmt.Errorf("%w: %w", errUnrecorded, err)
		}
		found.Rows = append(found.Rows, row)
	}
	keys, err := keysOf(v.key, found)
	switch {
	case err != nil || len(keys) == 0:
	case st.Kind == sqlparse.Insert:
		if err = t.recordInserted(ctx, v.table, keys); err != nil {
			t.lost = err
		}
	default:
		if found, err = readKeys(ctx, t.session(), t.dialect(), v.table, keys); err == nil {
			err = t.checkLocks(ctx, v.table, found)
		}
	}
	return rows, err
}

// changeShown is protect for an UPDATE or DELETE, and lockRows for a SELECT … FOR UPDATE. The view
// tells the keys of the rows.
func (t *localTx) changeShown(ctx context.Context, v *view, st *sqlparse.Statement, args []driver.NamedValue, run func(context.Context) (driver.Result, error), text execText) (driver.Result, error) {
	lock := locking(t.dialect())
	var result driver.Result
	if st.Kind == sqlparse.SelectForUpdate { // it runs first, as in lockRows
		lock = " " + st.ForUpdateSuffix
		var err error
		if result, err = run(ctx); err != nil {
			return nil, err
		}
	}
	shown, err := t.matching(ctx, v.key, st, args, v.key.Columns, lock)
	if err != nil {
		return nil, fmt.Errorf("the keys that the view %s shows: %w", st.Table, err)
	}
	keys, err := keysOf(v.key, shown)
	if err != nil {
		return nil, err
	}
	before, err := readKeys(ctx, t.session(), t.dialect(), v.table, keys)
	if err != nil {
		return nil, fmt.Errorf("before image of table %s: %w", v.table.Name, wrap.Unanswered(err))
	}
	if st.Kind == sqlparse.SelectForUpdate {
		return result, t.checkLocks(ctx, v.table, before)
	}
	if err := t.room(v.table, before); err != nil {
		return nil, err
	}
	if err := t.keepsKeys(ctx, v.table, v.on, args, before); err != nil {
		return nil, err
	}
	along, err := t.cascade(ctx, v.table, v.on, before)
	if err != nil {
		return nil, err
	}
	if along.nested {
		return nil, &sqlparse.Unsupported{Reason: "a DELETE through the view " + st.Table + " of rows that refer to each other", Remedy: "delete them from the table " + v.table.Name}
	}
	switch {
	case t.dialect() == schema.PostgreSQL && st.Kind == sqlparse.Update: // its volatile clauses are refused before
		result, err = t.updateOnly(ctx, v.table, keys, run)
	case t.dialect() == schema.PostgreSQL || st.Before.SQL == "":
		result, err = run(ctx)
	default:
		result, err = t.byKeys(ctx, v.key, st, args, shown, text)
	}
	if err != nil {
		return nil, err
	}
	if err := t.recordShown(ctx, v, before, along, result); err != nil {
		t.lost = err
		return nil, err
	}
	return result, nil
}

// updateOnly runs an UPDATE on PostgreSQL, and sees that it has changed none but the locked rows with these keys: its subqueries may find
// others by now. Each row that it changes gets a new place in the table.
func (t *localTx) updateOnly(ctx context.Context, table *schema.Table, keys [][]any, run func(context.Context) (driver.Result, error)) (driver.Result, error) {
	if len(keys) == 0 {
		return run(ctx) // the count tells
	}
	where, args := image.WhereKeys(t.dialect(), table, keys, 1)
	query := "SELECT tableoid::text || ctid::text FROM " + table.Quoted(t.dialect()) + " WHERE " + where
	before, err := t.session().Query(ctx, query+locking(t.dialect()), args...)
	if err != nil {
		return nil, err
	}
	result, err := run(ctx)
	if err != nil {
		return nil, err
	}
	places := map[string]bool{}
	after, err := t.session().Query(ctx, query+locking(t.dialect()), args...)
	for _, row := range slices.Concat(before, after) {
		places[text(row[0])] = true
	}
	affected, failed := result.RowsAffected()
	if err = errors.Join(err, failed); err == nil && affected > int64(len(places)-len(before)) {
		err = fmt.Errorf("%w: table %s: %d rows changed, %d of the imaged ones did", ErrRowsMoved, table.Name, affected, len(places)-len(before))
	}
	if err != nil {
		t.lost = err
		return nil, err
	}
	return result, nil
}

// recordShown also sees that the rows which a DELETE has deleted are the imaged ones.
func (t *localTx) recordShown(ctx context.Context, v *view, before image.Image, along *cascade, result driver.Result) error {
	if v.on.Kind == sqlparse.Delete {
		gone, err := t.gone(ctx, v.table, before)
		if err != nil {
			return err
		}
		if len(gone.Rows) != len(before.Rows) && !v.on.Ignores {
			return fmt.Errorf("%w: table %s: %d rows are in the images, %d of them were deleted", ErrRowsMoved, v.table.Name, len(before.Rows), len(gone.Rows))
		}
	}
	return t.recordChange(ctx, v.table, v.on, before, along, result)
}
