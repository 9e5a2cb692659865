package at

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/datasource/undo"
	"github.com/qiao-tx/qiao/datasource/wrap"
)

// meeting is a unique index in which a row of an INSERT has values, so that it may meet
// a row of the table there.
type meeting struct {
	// row counts the rows of the INSERT from 0.
	row int
	// columns are the parts of the index whose values are known, values what the row has there.
	columns []schema.UniqueColumn
	values  []any
	// loose says why the other parts are not known: some of the rows found may not be those that
	// are met. It is nil if all parts are known.
	loose error
	// partial: the index has a condition, which the search disregards.
	partial bool
}

// meetings lists where the rows of an INSERT may meet others. A row with NULL or a
// generated value in an index meets none there.
func meetings(d schema.Dialect, table *schema.Table, st *sqlparse.Statement, args []driver.NamedValue) (all []meeting, err error) {
	columns := insertColumns(table, st)
	for _, key := range table.Unique {
		unclear := slices.ContainsFunc(key.Columns, func(c schema.UniqueColumn) bool { return unknownPart(table, c) != "" })
		if unclear && st.Conflict == sqlparse.Skip && keysGiven(d, table, columns, st, args) {
			continue // a row that is met there is skipped, which leaves no row with the new key
		}
		for i, row := range st.Rows {
			if d == schema.SQLite && st.Conflict == sqlparse.Replace {
				row = withDefaults(table, columns, row, args)
			}
			m, err := meetingIn(d, table, key, columns, row, args)
			if err != nil {
				return nil, err
			}
			if len(m.values) > 0 {
				m.row, m.partial = i, key.Where != ""
				all = append(all, m)
			}
		}
	}
	return all, nil
}

// withDefaults is a row as SQLite's REPLACE writes it: with the default instead of NULL where the column takes no NULL.
func withDefaults(table *schema.Table, columns []string, row []sqlparse.Value, args []driver.NamedValue) []sqlparse.Value {
	row = slices.Clone(row)
	for i, v := range row[:min(len(row), len(columns))] {
		null := v.Kind == sqlparse.ValueNull || v.Kind == sqlparse.ValueLiteral && v.Literal == nil || v.Kind == sqlparse.ValueParam && args[v.Param].Value == nil
		if c, _ := table.Column(columns[i]); null && !c.Nullable && !c.AutoIncrement {
			row[i] = sqlparse.Value{Kind: sqlparse.ValueDefault}
		}
	}
	return row
}

// meetingIn finds the values of a row of an INSERT in a unique index. It has none if the row
// meets no other there.
func meetingIn(d schema.Dialect, table *schema.Table, key schema.UniqueKey, columns []string, row []sqlparse.Value, args []driver.NamedValue) (m meeting, err error) {
	for i, c := range key.Columns {
		if why := unknownPart(table, c); why != "" {
			m.loose = conflictUnknown(table, key.Name, why)
			if i == 0 && d == schema.MySQL {
				return m, m.loose // the search would read, and lock, the whole table
			}
			continue
		}
		value, err := uniqueValue(d, table, key.Name, c, valueOf(columns, row, c.Name+c.Folds), args)
		if err != nil && c.Folds != "" && d == schema.PostgreSQL {
			return meeting{}, nil // a row that is met there is noticed
		}
		if value == nil && !key.NullsEqual || err != nil {
			return meeting{}, err
		}
		m.columns, m.values = append(m.columns, c), append(m.values, value)
	}
	if len(m.values) == 0 && d != schema.PostgreSQL {
		return m, m.loose
	}
	return m, nil
}

// unknownPart says why the value of a new row in a part of a unique index is not known before
// the row is there; it is "" if the value is known.
func unknownPart(table *schema.Table, u schema.UniqueColumn) string {
	switch c, _ := table.Column(u.Name); {
	case u.Name == "" && u.Folds == "":
		return "it holds an expression"
	case c.Generated:
		return "the database computes the column " + u.Name
	}
	return ""
}

// meetings lists where the rows of an INSERT may meet others.
func (t *localTx) meetings(ctx context.Context, table *schema.Table, st *sqlparse.Statement, args []driver.NamedValue) ([]meeting, error) {
	all, err := meetings(t.dialect(), table, st, args)
	if err == nil && t.dialect() == schema.MySQL {
		all, err = t.meetingsAtZero(ctx, table, st, args, all)
	}
	if err != nil {
		return nil, err
	}
	for _, m := range all {
		if m.loose == nil {
			continue
		}
		if level, err := t.lowIsolation(ctx); err != nil || level == "" {
			return all, err
		}
		return nil, m.loose // another transaction may insert such a row before the statement runs
	}
	return all, nil
}

// meetingsAtZero adds to all where rows of an INSERT meet the one whose generated key is 0. There is one only in a session that
// generates no key for 0.
func (t *localTx) meetingsAtZero(ctx context.Context, table *schema.Table, st *sqlparse.Statement, args []driver.NamedValue, all []meeting) ([]meeting, error) {
	plain := *table
	plain.Columns = slices.Clone(table.Columns)
	for i := range plain.Columns {
		plain.Columns[i].AutoIncrement = false
	}
	if more, err := meetings(schema.MySQL, &plain, st, args); err == nil && len(more) > len(all) { // a row gives 0
		rows, err := t.session().Query(ctx, "SELECT @@sql_mode")
		if err != nil {
			return nil, fmt.Errorf("ask for the session's sql_mode: %w", err)
		}
		if strings.Contains(text(rows[0][0]), "NO_AUTO_VALUE_ON_ZERO") {
			return more, nil
		}
	}
	return all, nil
}

// keysGiven tells whether an INSERT gives each row its primary key.
func keysGiven(d schema.Dialect, table *schema.Table, columns []string, st *sqlparse.Statement, args []driver.NamedValue) bool {
	for _, row := range st.Rows {
		if key, err := rowKey(d, table, columns, row, args); err != nil || slices.Contains(key, nil) {
			return false
		}
	}
	return true
}

// uniqueValue is what a row of an INSERT has in a column of a unique index, nil when it
// is NULL or generated.
func uniqueValue(d schema.Dialect, table *schema.Table, key string, u schema.UniqueColumn, v sqlparse.Value, args []driver.NamedValue) (any, error) {
	c, _ := table.Column(u.Name)
	value := v.Literal
	switch v.Kind {
	case sqlparse.ValueExpr:
		return nil, conflictUnknown(table, key, "the database computes the value of column "+u.Name+"; compute it first and pass it as an argument")
	case sqlparse.ValueDefault:
		if value = c.Default; value == nil && u.Defaults && !c.AutoIncrement {
			return nil, conflictUnknown(table, key, "the column "+u.Name+" gets its default; give it a value")
		}
	case sqlparse.ValueParam:
		value = args[v.Param].Value
		if plain, err := driver.DefaultParameterConverter.ConvertValue(value); err == nil && plain == nil { // pgx takes a nil pointer, too
			return nil, nil
		}
	}
	if c.AutoIncrement && d == schema.MySQL {
		if typed, err := image.Typed(d, c, value); err == nil && image.Equal(typed, int64(0)) {
			return nil, nil // MySQL generates a key for 0
		}
	}
	return value, nil
}

func conflictUnknown(table *schema.Table, key, why string) error {
	return &sqlparse.Unsupported{
		Reason: fmt.Sprintf("an INSERT that changes, replaces or skips rows: the unique index %s of table %s does not identify those rows, because %s", key, table.Name, why),
		Remedy: "use a SELECT … FOR UPDATE followed by INSERT or UPDATE",
	}
}

// Limits of the search for rows that an INSERT meets.
const (
	// meetingsPerQuery bounds the SELECTs of one query; SQLite takes 500.
	meetingsPerQuery = 100
	// maxLoose bounds the rows that have a row's known values in an index of which other parts
	// are not known.
	maxLoose = 1000
)

// met are the rows that an INSERT meets, with others that only seem to be met.
type met struct {
	image.Image
	// rows tells which rows of the INSERT have found any, surely which of them meet one.
	rows, surely map[int]bool
	// hit are the rows that are certainly met.
	hit image.Image
}

// meet reads and locks the rows that an INSERT meets. Each index is asked by a SELECT of its
// own: one with OR might read, and lock, the whole table.
func (t *localTx) meet(ctx context.Context, table *schema.Table, all []meeting) (found met, err error) {
	d, columns := t.dialect(), image.Columns(table)
	found = met{Image: image.Image{Table: table.FullName()}, rows: map[int]bool{}, surely: map[int]bool{}}
	for chunk := range slices.Chunk(all, meetingsPerQuery) {
		parts := make([]string, len(chunk))
		var args []any
		for i, m := range chunk {
			var where string
			where, args = m.where(d, table, args)
			parts[i] = fmt.Sprintf("SELECT %d, %s FROM %s WHERE %s", i, image.SelectList(d, "", columns), table.Quoted(d), where)
			switch d {
			case schema.PostgreSQL: // it locks no rows directly below a UNION
				parts[i] = fmt.Sprintf("SELECT * FROM (%s FOR NO KEY UPDATE) AS met%d", parts[i], i)
			case schema.MySQL:
				parts[i] = "(" + parts[i] + complete(d) + " FOR UPDATE)"
			case schema.SQLite: // its writer holds the whole file
			}
		}
		rows, err := t.session().Query(ctx, union(d, parts), args...)
		if err != nil {
			return found, fmt.Errorf("rows of table %s that the INSERT meets: %w", table.Name, err)
		}
		for _, values := range rows {
			n, err := image.Typed(schema.MySQL, schema.Column{DatabaseType: "bigint"}, values[0])
			if err != nil {
				return found, err
			}
			row, err := image.FromRow(d, table, columns, values[1:])
			if err != nil {
				return found, err
			}
			m := chunk[n.(int64)]
			found.rows[m.row] = true
			found.surely[m.row] = found.surely[m.row] || m.loose == nil
			found.Rows = append(found.Rows, row)
			if m.loose == nil && !m.partial {
				found.hit.Rows = append(found.hit.Rows, row)
			}
		}
	}
	_, found.Image, err = image.Split(table, found.Image, image.Image{})
	return found, err
}

// where is the condition for rows that have the known values. Its arguments are added to args.
func (m meeting) where(d schema.Dialect, table *schema.Table, args []any) (string, []any) {
	conditions := make([]string, len(m.columns))
	for i, u := range m.columns {
		if m.values[i] == nil {
			conditions[i] = d.Quote(u.Name+u.Folds) + " IS NULL"
			continue
		}
		c, _ := table.Column(u.Name + u.Folds)
		value, arg := image.AsStored(d, c, m.values[i], len(args)+1)
		args = append(args, arg)
		name := d.Quote(u.Name + u.Folds)
		switch {
		case u.Folds != "":
			name, value = "lower("+name+")", "lower("+value+")"
		case u.Prefix > 0:
			length := strconv.Itoa(u.Prefix)
			if begins, text := beginsLike(c, u.Prefix, m.values[i]); text { // by the index
				conditions[i] = name + " LIKE ? ESCAPE '|' AND "
				args = append(args[:len(args)-1], begins, arg)
			}
			name, value = "LEFT("+name+", "+length+")", "LEFT("+value+", "+length+")"
		case u.Collation != "":
			value += " COLLATE " + u.Collation
		}
		conditions[i] += name + " = " + value
	}
	return strings.Join(conditions, " AND "), args
}

// beginsLike is the pattern of LIKE for values that begin as this one. It is false for what is
// no text.
func beginsLike(c schema.Column, length int, value any) (any, bool) {
	var text string
	switch v := value.(type) {
	case string:
		text = v
	case []byte:
		text = string(v)
	default:
		return nil, false
	}
	escape := strings.NewReplacer("|", "||", "%", "|%", "_", "|_")
	switch c.JDBCType {
	case schema.JDBCBinary, schema.JDBCVarBinary, schema.JDBCLongVarBinary:
		return []byte(escape.Replace(text[:min(length, len(text))]) + "%"), true
	}
	if runes := []rune(text); len(runes) > length {
		text = string(runes[:length])
	}
	return escape.Replace(strings.TrimRight(text, " ")) + "%", true // blanks at the end may not count
}

// meetFirst is meet before the statement runs. It refuses one for which too many rows would have
// to be imaged.
func (t *localTx) meetFirst(ctx context.Context, table *schema.Table, all []meeting) (met, error) {
	for _, m := range all {
		if m.loose == nil {
			continue
		}
		where, args := m.where(t.dialect(), table, nil)
		rows, err := t.session().Query(ctx, fmt.Sprintf("SELECT COUNT(*) FROM (SELECT 1 AS one FROM %s WHERE %s LIMIT %d) AS met", table.Quoted(t.dialect()), where, maxLoose+1), args...)
		if err != nil {
			return met{}, fmt.Errorf("rows of table %s that the INSERT meets: %w", table.Name, err)
		}
		n, err := image.Typed(schema.MySQL, schema.Column{DatabaseType: "bigint"}, rows[0][0])
		if err != nil {
			return met{}, err
		}
		if n.(int64) > maxLoose {
			return met{}, m.loose
		}
	}
	return t.meet(ctx, table, all)
}

// upsert runs an INSERT that changes, replaces or skips the rows that it meets.
func (t *localTx) upsert(ctx context.Context, table *schema.Table, st *sqlparse.Statement, args []driver.NamedValue, run func(context.Context) (driver.Result, error)) (driver.Result, error) {
	all, err := t.meetings(ctx, table, st, args)
	if err != nil {
		return nil, err
	}
	if len(all) == 0 {
		return t.insert(ctx, table, st, args, run)
	}
	before, err := t.meetFirst(ctx, table, all)
	if err != nil {
		return nil, err
	}
	keyless, err := keylessRows(t.dialect(), table, st, args, all, before.surely)
	if err != nil {
		return nil, err
	}
	along, err := t.cascade(ctx, table, st, before.Image)
	if err != nil {
		return nil, err
	}
	result, err := run(ctx)
	if err != nil {
		return nil, err
	}
	if err = along.record(ctx); err == nil {
		err = t.recordUpsert(ctx, table, st, all, keyless, before, result)
	}
	if err != nil {
		t.lost = err
		return nil, err
	}
	return result, nil
}

// recordUpsert finds the rows that an INSERT made or changed, by the unique indexes, by
// the keys of those that it met, and by the keys that the database generated.
func (t *localTx) recordUpsert(ctx context.Context, table *schema.Table, st *sqlparse.Statement, all []meeting, keyless keyless, before met, result driver.Result) error {
	affected, err := result.RowsAffected()
	if err != nil {
		return fmt.Errorf("table %s: count the rows changed: %w", table.Name, err)
	}
	found, err := t.meet(ctx, table, all)
	if err != nil {
		return err
	}
	after, err := t.stillThere(ctx, table, st, before.Image, found.Image)
	if err != nil {
		return err
	}
	if len(keyless.keys) > 0 {
		generated, err := t.generatedRows(ctx, table, keyless, result)
		if err != nil {
			return err
		}
		after.Rows = append(after.Rows, generated.Rows...)
	}
	maps.Copy(found.rows, before.surely) // the statement may have changed the values by which it met them
	if st.Conflict != sqlparse.Skip && !st.Ignores && len(found.rows)+len(keyless.keys) < len(st.Rows) {
		return fmt.Errorf("%w: table %s: %d rows were inserted or changed, %d are found by their unique values", ErrKeyUnknown, table.Name, len(st.Rows), len(found.rows))
	}
	changed, made, err := t.recordMet(ctx, table, st, before.Image, after, before.hit)
	if err != nil {
		return err
	}
	if st.Conflict == sqlparse.Change && made > 0 {
		if err := t.countsNewRows(ctx); err != nil {
			return err
		}
	}
	if len(st.Rows) > 1 && slices.ContainsFunc(all, func(m meeting) bool { return m.loose != nil }) {
		return nil // the count does not tell which rows met others; t.meetings has seen that no other transaction inserts any
	}
	if st.Conflict == sqlparse.Replace && len(after.Rows) < len(st.Rows) {
		return t.keepsOthersOut(ctx) // its own rows replace each other, which count, too
	}
	return t.countUpsert(ctx, table, st, before.Image, changed, made, affected)
}

// stillThere adds the rows that an INSERT met and updated, and that its other images lack: those without the values by which it met
// them, and those whose key is written another way now.
func (t *localTx) stillThere(ctx context.Context, table *schema.Table, st *sqlparse.Statement, before, after image.Image) (image.Image, error) {
	if st.Conflict != sqlparse.Change {
		return after, nil
	}
	_, moved, err := image.Split(table, before, after)
	if err != nil {
		return after, err
	}
	keys, err := keysOf(table, moved)
	if err != nil {
		return after, err
	}
	rest, err := readKeys(ctx, t.session(), t.dialect(), table, keys)
	if err != nil {
		return after, err
	}
	if len(rest.Rows) != len(moved.Rows) {
		return after, fmt.Errorf("%w: table %s: an INSERT that updates gave a row another key", ErrPrimaryKeyChanged, table.Name)
	}
	after.Rows = append(after.Rows, rest.Rows...)
	return after, nil
}

// countsNewRows refuses what the count does not prove: a row that another transaction has
// just inserted, and that the statement leaves as it is, counts as a new one where the
// connection counts the rows found. A rollback would delete it.
func (t *localTx) countsNewRows(ctx context.Context) error {
	level, err := t.lowIsolation(ctx)
	if err != nil || level == "" {
		return err
	}
	if found, err := t.conn.res.countsFound(ctx); err != nil || !found {
		return err
	}
	return &sqlparse.Unsupported{
		Reason: "an INSERT that updates rows, with clientFoundRows under " + level,
		Remedy: "use REPEATABLE READ, or a connection without clientFoundRows",
	}
}

// countUpsert compares the count of changed rows with the images: a row that another
// transaction inserted in between would be taken for a new one.
func (t *localTx) countUpsert(ctx context.Context, table *schema.Table, st *sqlparse.Statement, before image.Image, changed, made int, affected int64) error {
	met := len(before.Rows)
	due := int64(made)
	switch {
	case !t.conn.res.db.rowLocks && st.Conflict != sqlparse.Skip:
		return nil // nobody else writes the file meanwhile
	case st.Conflict == sqlparse.Replace: // a row that it met counts once more, unless it is the same
		if due = int64(len(st.Rows) + met); affected < due {
			return nil
		}
	case st.Conflict == sqlparse.Change && made+met < len(st.Rows):
		return t.keepsOthersOut(ctx) // its own rows meet each other, which no count tells apart
	case st.Conflict == sqlparse.Change:
		due += 2 * int64(changed)
		if affected <= due || met == changed {
			break
		}
		// A row that stays as it is counts, too: with clientFoundRows, and where a column with another default has NULL and gets that again.
		if affected > due+int64(met-changed) {
			return t.keepsOthersOut(ctx) // several of its own rows met the same one
		}
		if found, err := t.conn.res.countsFound(ctx); err != nil || found || made == 0 && st.Selected == nil {
			return err
		}
		if level, err := t.lowIsolation(ctx); err != nil || level == "" {
			return err
		}
	}
	if affected != due {
		return fmt.Errorf("%w: table %s: the INSERT counts %d rows, where %d are due", ErrRowsMoved, table.Name, affected, due)
	}
	return nil
}

// recordMet records what an INSERT did to the rows that it met, and its new rows. It
// returns how many of them changed, and how many are new. Those among hit are locked although they stay as they are.
func (t *localTx) recordMet(ctx context.Context, table *schema.Table, st *sqlparse.Statement, before, after, hit image.Image) (changed, made int, err error) {
	none := image.Image{Table: table.FullName()}
	shared, own, err := image.Split(table, after, before)
	if err != nil {
		return 0, 0, err
	}
	was, is, err := image.Altered(table, before, shared)
	if err != nil {
		return 0, 0, err
	}
	gone := none
	if st.Conflict != sqlparse.Skip {
		if _, gone, err = image.Split(table, before, after); err != nil {
			return 0, 0, err
		}
		_, same, err := image.Split(table, shared, is)
		if err == nil {
			same, _, err = image.Split(table, same, hit)
		}
		if err == nil && assigns(st) {
			err = t.recordUnchanged(table, same)
		}
		if err != nil {
			return 0, 0, err
		}
	}
	if st.Conflict == sqlparse.Change { // their keys are written another way now, which no UPDATE gives back: they are taken for replaced
		if changed = len(gone.Rows); changed > 0 && len(table.References) > 0 && t.conn.res.db.returns {
			return 0, 0, fmt.Errorf("%w: table %s: an INSERT that updates wrote the key of a row another way, and other rows may refer to it", ErrPrimaryKeyChanged, table.Name)
		}
	}
	made = len(own.Rows) - changed
	if st.Conflict == sqlparse.Replace {
		referred, err := t.stillReferred(ctx, table, before)
		trade := mayTrade(table, was, is)
		switch {
		case err != nil:
			return 0, 0, err
		case referred && (trade || len(gone.Rows) > 0):
			return 0, 0, &sqlparse.Unsupported{
				Reason: "a REPLACE that takes a unique value from another row of table " + table.Name + ", while rows refer to these",
				Remedy: "use UPDATE, or INSERT … ON DUPLICATE KEY UPDATE",
			}
		case trade || len(table.References) == 0:
			gone.Rows, own.Rows = append(was.Rows, gone.Rows...), append(is.Rows, own.Rows...)
			was, is = none, none
		}
		made = len(own.Rows)
	}
	if len(gone.Rows) > 0 {
		if err := t.record(table, undo.Entry{Kind: sqlparse.Delete, Before: gone, After: none}); err != nil {
			return 0, 0, err
		}
	}
	var entries []undo.Entry
	if len(is.Rows) > 0 && st.Conflict != sqlparse.Skip {
		changed += len(is.Rows)
		entries = append(entries, undo.Entry{Kind: sqlparse.Update, Before: was, After: is})
	}
	if len(own.Rows) > 0 {
		entries = append(entries, undo.Entry{Kind: sqlparse.Insert, Before: none, After: own})
	}
	if followsItself(table) { // a rollback, which begins at the end, deletes no row to which a changed one still refers
		slices.Reverse(entries)
	}
	for i := 0; i < len(entries) && err == nil; i++ {
		err = t.record(table, entries[i])
	}
	return changed, made, err
}

// assigns tells whether an INSERT gives values to the rows that it meets. "UPDATE id = id" is MySQL's way to skip them.
func assigns(st *sqlparse.Statement) bool {
	return st.Conflict == sqlparse.Replace || slices.ContainsFunc(st.SetTo, func(v sqlparse.Value) bool { return v.Kind != sqlparse.ValueSame })
}

// followsItself tells whether rows of a table refer to others of it by their primary key, and are deleted or changed when those are deleted.
func followsItself(table *schema.Table) bool {
	return slices.ContainsFunc(table.References, func(k schema.Reference) bool {
		return k.OnDelete != schema.NoAction && k.Table == table.Name && (k.Schema == "" || k.Schema == table.Schema) &&
			!slices.ContainsFunc(k.To, func(column string) bool { return !table.IsKey(column) })
	})
}

// stillReferred tells whether rows refer to those that a REPLACE has replaced: MySQL from 9.6 on keeps them, so a rollback must not
// delete the row to which they refer.
func (t *localTx) stillReferred(ctx context.Context, table *schema.Table, replaced image.Image) (bool, error) {
	if t.dialect() != schema.MySQL || len(table.References) == 0 || len(replaced.Rows) == 0 {
		return false, nil
	}
	rows, err := t.session().Query(ctx, "SHOW VARIABLES WHERE Variable_name = 'innodb_native_foreign_keys' AND Value = 'OFF'")
	if err != nil || len(rows) == 0 {
		return false, err
	}
	all := *table
	all.References = slices.Clone(table.References)
	for i := range all.References {
		all.References[i].OnDelete = schema.Cascade // those without an action count, too
	}
	found, err := referredBy(ctx, t.session(), schema.MySQL, referred{table: &all, rows: replaced})
	return len(found) > 0, err
}

// mayTrade tells whether several rows got other unique values: those of each other, perhaps, which no UPDATE could give back.
func mayTrade(table *schema.Table, was, is image.Image) bool {
	moved := 0
	for i, row := range was.Rows {
		if slices.ContainsFunc(row, func(f image.Field) bool {
			now, _ := is.Rows[i].Field(f.Name)
			return table.IsUnique(f.Name) && now.Value != nil && !image.Equal(f.Value, now.Value)
		}) {
			moved++
		}
	}
	return moved > 1
}

// upsertReturning is upsert where the database answers with the rows that it made or
// changed.
func (t *localTx) upsertReturning(ctx context.Context, table *schema.Table, st *sqlparse.Statement, args []driver.NamedValue) (*wrap.KeptRows, error) {
	all, err := t.meetings(ctx, table, st, args)
	if err == nil {
		err = t.keepsOthersOut(ctx)
	}
	var before met
	if err == nil {
		before, err = t.meetFirst(ctx, table, all)
	}
	if st.Wrapped != nil && (errors.Is(err, sqlparse.ErrUnsupported) || err == nil && before.mayLack(table, st)) {
		rows, refusal := t.runWrapped(ctx, st, args)
		if err != nil || !errors.Is(refusal, sqlparse.ErrUnsupported) || errors.Is(refusal, errUnrecorded) {
			return rows, refusal
		}
	}
	if err != nil {
		return nil, err
	}
	along, err := t.cascade(ctx, table, st, before.Image)
	if err != nil {
		return nil, err
	}
	columns := keyColumns(table)
	if t.conn.res.db.returns {
		columns = image.Columns(table)
	}
	r, err := t.extended(ctx, table, st, args, columns)
	if err != nil {
		return nil, err
	}
	if t.conn.res.db.returns {
		r.image, err = t.settled(ctx, table, along, r.image)
	}
	if err == nil {
		err = along.record(ctx)
	}
	if err == nil {
		err = t.recordReturned(ctx, table, st, before.Image, r)
	}
	if err != nil {
		if t.conn.res.db.returns {
			return nil, fmt.Errorf("%w: %w", errUnrecorded, err)
		}
		t.lost = err
		return nil, err
	}
	return r.rows, nil
}

// mayLack tells that a row of an INSERT may meet one that was not found, by a value that the database computes. One that has
// met a row is locked with it, so that no other transaction changes that in between.
func (m met) mayLack(table *schema.Table, st *sqlparse.Statement) bool {
	found := 0
	for _, surely := range m.surely {
		if surely {
			found++
		}
	}
	return found < len(st.Rows) && slices.ContainsFunc(table.Unique, func(key schema.UniqueKey) bool {
		return slices.ContainsFunc(key.Columns, func(u schema.UniqueColumn) bool { return unknownPart(table, u) != "" || computesDefault(table, u, st) })
	})
}

// computesDefault tells that rows of an INSERT get a value in a unique index that the database computes, such as CURRENT_DATE.
func computesDefault(table *schema.Table, u schema.UniqueColumn, st *sqlparse.Statement) bool {
	c, _ := table.Column(u.Name)
	columns := insertColumns(table, st)
	return u.Defaults && c.Default == nil && slices.ContainsFunc(st.Rows, func(row []sqlparse.Value) bool {
		return valueOf(columns, row, u.Name).Kind == sqlparse.ValueDefault
	})
}

// keepsOthersOut refuses what the count of rows does not prove, where other transactions may
// insert a row between the query for the before image and the statement.
func (t *localTx) keepsOthersOut(ctx context.Context) error {
	level, err := t.lowIsolation(ctx)
	if err != nil || level == "" {
		return err
	}
	return &sqlparse.Unsupported{
		Reason: "an INSERT that changes, replaces or skips rows, with RETURNING or with equal rows of its own, under " + level,
		Remedy: "leave RETURNING and the equal rows out, or use REPEATABLE READ",
	}
}

// lowIsolation names the isolation level if it lets other transactions insert rows that a
// query under lock has not found, and is empty otherwise.
func (t *localTx) lowIsolation(ctx context.Context) (string, error) {
	if t.dialect() != schema.MySQL {
		return "", nil
	}
	level := sql.IsolationLevel(t.isolation).String()
	if t.isolation == 0 {
		rows, err := t.session().Query(ctx, "SHOW VARIABLES WHERE Variable_name IN ('tx_isolation', 'transaction_isolation')")
		if err != nil {
			return "", err
		}
		level = text(rows[0][1])
	}
	if level = strings.ToUpper(strings.ReplaceAll(level, "-", " ")); level == "REPEATABLE READ" || level == "SERIALIZABLE" {
		return "", nil
	}
	return level, nil
}

func (t *localTx) recordReturned(ctx context.Context, table *schema.Table, st *sqlparse.Statement, before image.Image, r returned) error {
	after := r.image
	if !t.conn.res.db.returns {
		keys, err := keysOf(table, r.image)
		if err != nil {
			return err
		}
		if st.Conflict == sqlparse.Replace { // some of these may still be there
			more, err := keysOf(table, before)
			if err != nil {
				return err
			}
			keys = append(keys, more...)
		}
		if after, err = readKeys(ctx, t.session(), t.dialect(), table, keys); err != nil {
			return err
		}
		if _, after, err = image.Split(table, after, image.Image{}); err != nil {
			return err
		}
	}
	after, err := t.stillThere(ctx, table, st, before, after)
	if err != nil || len(after.Rows) == 0 {
		return err
	}
	_, made, err := t.recordMet(ctx, table, st, before, after, r.image)
	if err == nil && made > len(r.image.Rows)-r.changed {
		return fmt.Errorf("%w: table %s: the INSERT changed a row that it did not meet before", ErrRowsMoved, table.Name)
	}
	return err
}
