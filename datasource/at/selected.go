package at

import (
	"context"
	"database/sql/driver"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/datasource/undo"
)

// insertSelected runs an INSERT … SELECT of MySQL, or one of SQLite that changes or replaces rows. Where its rows bring their keys, or may
// meet others in a unique index, the query runs first, and locks what it reads.
func (t *localTx) insertSelected(ctx context.Context, table *schema.Table, st *sqlparse.Statement, args []driver.NamedValue, run func(context.Context) (driver.Result, error)) (driver.Result, error) {
	columns := insertColumns(table, st)
	if st.Conflict == 0 {
		if generated := generatedColumn(table, columns); generated != nil {
			return t.insertGenerated(ctx, table, *generated, 0, run)
		}
	}
	if err := runsTwice(table, st); err != nil {
		return nil, err
	}
	if st.Conflict == sqlparse.Replace {
		if err := t.keepsOthersOut(ctx); err != nil {
			return nil, err
		}
	}
	listed := *st
	listed.Columns = columns
	rows, err := t.session().Query(ctx, st.Selected.Query.SQL, argsOf(st.Selected.Query, args)...)
	if err != nil {
		return nil, fmt.Errorf("read the rows for table %s: %w", table.Name, err)
	}
	if len(rows) > 0 && len(rows[0]) != len(columns) {
		return nil, fmt.Errorf("%w: table %s: the query gives %d columns where %d are due", errColumns, table.Name, len(rows[0]), len(columns))
	}
	listed.Rows = listRows(t.dialect(), table, st.Selected, columns, rows)
	if st.Conflict != 0 {
		return t.upsertSelected(ctx, table, &listed, args, run)
	}
	return t.insertKeyed(ctx, table, &listed, args, run)
}

// generatedColumn is the key column that the database fills in for every row, nil if the
// statement gives it.
func generatedColumn(table *schema.Table, columns []string) *schema.Column {
	for _, name := range table.PrimaryKey {
		if c, _ := table.Column(name); c.AutoIncrement && !slices.ContainsFunc(columns, func(column string) bool { return strings.EqualFold(column, name) }) {
			return &c
		}
	}
	return nil
}

// runsTwice refuses a query whose second run might give other rows than the first.
func runsTwice(table *schema.Table, st *sqlparse.Statement) error {
	reason := st.Selected.Once
	if reason == "" && st.Conflict != 0 {
		reason = st.Selected.Choice
	}
	if reason == "" {
		return nil
	}
	return &sqlparse.Unsupported{
		Reason: fmt.Sprintf("an INSERT … SELECT into table %s with %s, which may give other rows than were looked up before", table.Name, reason),
		Remedy: sqlparse.RemedyValues,
	}
}

// listRows writes the result of a query as the rows of VALUES, as far as the unique indexes
// need them.
func listRows(d schema.Dialect, table *schema.Table, selected *sqlparse.Selected, columns []string, rows [][]any) [][]sqlparse.Value {
	unique := make([]*schema.Column, len(columns))
	for i, name := range columns {
		c, _ := table.Column(name)
		if table.IsUnique(name) || table.IsKey(name) {
			unique[i] = &c
		}
	}
	listed := make([][]sqlparse.Value, len(rows))
	for i, row := range rows {
		listed[i] = make([]sqlparse.Value, len(row))
		for j, value := range row {
			switch {
			case unique[j] == nil:
			case selected.Varies(j, len(row)):
				listed[i][j].Kind = sqlparse.ValueExpr
			case value == nil:
				listed[i][j].Kind = sqlparse.ValueNull
			default:
				listed[i][j] = sqlparse.Value{Kind: sqlparse.ValueLiteral, Literal: written(d, *unique[j], value)}
			}
		}
	}
	return listed
}

// written is a value as it will be in a column, as far as that can be told.
func written(d schema.Dialect, c schema.Column, value any) any {
	if _, moment := value.(time.Time); moment {
		return value
	}
	if typed, err := image.Typed(d, c, value); err == nil {
		return image.Arg(d, c, typed)
	}
	if b, ok := value.([]byte); ok {
		return string(b)
	}
	return value
}

// upsertSelected is upsert for rows that a query gave.
func (t *localTx) upsertSelected(ctx context.Context, table *schema.Table, st *sqlparse.Statement, args []driver.NamedValue, run func(context.Context) (driver.Result, error)) (driver.Result, error) {
	all, err := t.meetings(ctx, table, st, args)
	if err != nil {
		return nil, err
	}
	findable := map[int]bool{}
	for _, m := range all {
		findable[m.row] = true
	}
	switch {
	case len(findable) == 0 && t.dialect() == schema.MySQL: // which tells the first generated key
		return t.insertKeyed(ctx, table, st, args, run)
	case len(findable) == len(st.Rows):
		return t.upsert(ctx, table, st, args, run)
	}
	return nil, &sqlparse.Unsupported{ // other transactions may take keys between those that it generates
		Reason: "an INSERT … SELECT that changes, replaces or skips rows, some of whose own rows have no value in any unique index",
		Remedy: sqlparse.RemedyValues,
	}
}

// insertKeyed runs an INSERT of rows that were looked up, and sees that they are those
// that it made.
func (t *localTx) insertKeyed(ctx context.Context, table *schema.Table, st *sqlparse.Statement, args []driver.NamedValue, run func(context.Context) (driver.Result, error)) (driver.Result, error) {
	keys, generated, err := insertedKeys(t.dialect(), table, st, args)
	if err != nil {
		return nil, err
	}
	if generated >= 0 {
		c, _ := table.Column(table.PrimaryKey[generated])
		return t.insertGenerated(ctx, table, c, 0, run)
	}
	there, err := readKeys(ctx, t.session(), t.dialect(), table, keys)
	if err != nil {
		return nil, err
	}
	result, err := run(ctx)
	if err != nil {
		return nil, err
	}
	affected, err := result.RowsAffected()
	if err == nil && (affected != int64(len(keys)) || len(there.Rows) > 0) {
		err = fmt.Errorf("%w: table %s: %d rows inserted, %d were looked up, %d of them there before", ErrRowsMoved, table.Name, affected, len(keys), len(there.Rows))
	}
	if err == nil && affected > 0 {
		err = t.recordInserted(ctx, table, keys)
	}
	if err != nil {
		t.lost = err
		return nil, err
	}
	return result, nil
}

// insertGenerated runs an INSERT of rows whose keys the database generates. They
// ascend from the first, which it tells. If n is 0, as their number is not known beforehand, other transactions may take numbers in
// between, and the count tells. The statement then runs again: the transaction's snapshot has begun, and shows no row that others
// insert from now on. To begin it before the first run would show the program older rows than the statement has waited for.
func (t *localTx) insertGenerated(ctx context.Context, table *schema.Table, key schema.Column, n int, run func(context.Context) (driver.Result, error)) (driver.Result, error) {
	if _, err := t.session().Exec(ctx, "SAVEPOINT qiao_generated"); err != nil {
		return nil, err
	}
	for first := true; ; first = false {
		result, err := run(ctx)
		if err != nil {
			return nil, err
		}
		err = t.recordGenerated(ctx, table, key, n, result)
		if err == nil {
			return result, nil
		}
		if first && errors.Is(err, ErrKeyUnknown) {
			if _, err = t.session().Exec(ctx, "ROLLBACK TO SAVEPOINT qiao_generated"); err == nil {
				continue
			}
		}
		t.lost = err
		return nil, err
	}
}

// consecutive tells that no other transaction has taken a key between those of an INSERT … SELECT.
func (t *localTx) consecutive(ctx context.Context, rows int64) (bool, error) {
	if rows == 1 {
		return true, nil
	}
	mode, err := t.session().Query(ctx, "SELECT @@innodb_autoinc_lock_mode")
	return err == nil && text(mode[0][0]) != "2", err
}

func (t *localTx) recordGenerated(ctx context.Context, table *schema.Table, key schema.Column, n int, result driver.Result) error {
	affected, err := result.RowsAffected()
	if err != nil || affected == 0 {
		return err
	}
	if len(table.PrimaryKey) == 1 && affected <= keysPerQuery { // a read by the keys needs no snapshot
		known, err := t.consecutive(ctx, affected)
		if err != nil {
			return err
		}
		if known {
			keys := make([][]any, affected)
			for i := range keys {
				keys[i] = make([]any, 1)
			}
			if err := t.generate(ctx, table, keys, 0, result); err != nil {
				return fmt.Errorf("%w: table %s: %w", ErrKeyUnknown, table.Name, err)
			}
			return t.recordInserted(ctx, table, keys)
		}
	}
	first, err := result.LastInsertId()
	if err != nil {
		return fmt.Errorf("%w: table %s: %w", ErrKeyUnknown, table.Name, err)
	}
	d := t.dialect()
	from, args := table.Quoted(d)+" WHERE "+d.Quote(key.Name)+" >= ?", []any{first}
	if n > 0 {
		step, err := t.autoIncrement(ctx)
		if err != nil {
			return err
		}
		from, args = from+" AND "+d.Quote(key.Name)+" < ?", append(args, first+int64(n)*step)
	}
	table, after, err := t.readNew(ctx, table, func(table *schema.Table) (image.Image, error) {
		return readImage(ctx, t.session(), d, table, image.Columns(table), from+complete(d), args)
	})
	if err != nil {
		return fmt.Errorf("after image of table %s: %w", table.Name, err)
	}
	if int64(len(after.Rows)) != affected {
		return fmt.Errorf("%w: table %s: %d rows were inserted, %d are found from key %d on, because other transactions insert rows too; try again, or use REPEATABLE READ",
			ErrKeyUnknown, table.Name, affected, len(after.Rows), first)
	}
	return t.record(table, undo.Entry{Kind: sqlparse.Insert, Before: image.Image{Table: table.FullName()}, After: after})
}
