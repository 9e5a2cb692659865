package at

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/datasource/undo"
)

// cascade holds the rows that foreign keys may change along with those of a statement
// (ON DELETE, ON UPDATE). It is complete before the statement runs. What became of each row
// is read afterwards, because several keys may lead to it.
type cascade struct {
	t    *localTx
	rows []cascaded
	// nested: a row of the statement refers to another one, with which the database deletes
	// it, and then does not count it.
	nested bool
	// itself: a row of the statement's own table refers to one of its rows, and changes with it.
	itself bool
	// along are the foreign keys by which an UPDATE changes other rows, the nearest first.
	along []changing
	// updates: the statement deletes no rows. Rows that are not found under their keys have got others from a foreign key. They get
	// the old ones back when the rows to which they refer do, so those are restored first.
	updates bool
	// keys are all foreign keys that may change rows. A statement through several tables has those of each.
	keys []changing
}

// changing is a foreign key by which a change of the rows of from changes those of to.
type changing struct {
	from, to referred
	key      schema.Reference
}

// moves tells whether the foreign key gives rows another primary key.
func (k changing) moves() bool { return slices.ContainsFunc(k.key.Columns, k.to.table.IsKey) }

// lockMoved locks rows that have got another primary key under that, too.
func (c *cascade) lockMoved(ctx context.Context) error {
	along := c.along
	for len(along) > 0 && !along[len(along)-1].moves() {
		along = along[:len(along)-1] // no rows with another key follow
	}
	if len(along) == 0 {
		return nil
	}
	own := along[0].from // the statement's rows, which have kept their keys
	keys, err := keysOf(own.table, own.rows)
	if err != nil {
		return err
	}
	after, err := readKeys(ctx, c.t.session(), c.t.dialect(), own.table, keys)
	if err != nil {
		return fmt.Errorf("after image of table %s: %w", own.table.Name, err)
	}
	now := map[string]image.Image{own.id(): after}
	for _, k := range along {
		child := k.to.table
		rows, err := readReferring(ctx, c.t.session(), c.t.dialect(), referred{table: k.from.table, rows: now[k.from.id()]}, k.key, child, image.Columns(child))
		if err != nil {
			return fmt.Errorf("rows of table %s that got another primary key: %w", child.Name, err)
		}
		if k.moves() {
			if err := c.t.locks.Add(child, rows); err != nil {
				return err
			}
		}
		now[k.to.id()] = image.Image{Table: rows.Table, Rows: append(now[k.to.id()].Rows, rows.Rows...)}
	}
	return nil
}

// cascaded are rows of one table, as they were before the statement.
type cascaded struct {
	table *schema.Table
	image image.Image
}

// referred are rows whose deletion or change affects the rows that refer to them.
type referred struct {
	table *schema.Table
	rows  image.Image
	// columns are those that may change; nil if the rows are deleted.
	columns []string
}

// keys lists the foreign keys that act on such a change.
func (r referred) keys() (keys []schema.Reference) {
	for _, k := range r.table.References {
		acts := k.OnDelete != schema.NoAction
		if r.columns != nil {
			acts = k.OnUpdate != schema.NoAction && slices.ContainsFunc(k.To, func(to string) bool {
				computed, _ := r.table.Column(to) // perhaps from one of those
				return computed.Generated && len(r.columns) > 0 || slices.ContainsFunc(r.columns, func(c string) bool { return strings.EqualFold(c, to) })
			})
		}
		if acts {
			keys = append(keys, k)
		}
	}
	return keys
}

// changedBy is what a statement does to rows that are there. No statement changes a
// primary key.
func changedBy(table *schema.Table, st *sqlparse.Statement, rows image.Image) referred {
	r := referred{table: table, rows: rows}
	if st.Kind == sqlparse.Delete || st.Conflict == sqlparse.Replace {
		return r
	}
	r.columns = []string{}
	for _, name := range st.Set {
		if !table.IsKey(name) {
			r.columns = append(r.columns, name)
		}
	}
	return r
}

// cascade finds the rows that change along with those of a statement, and locks them. A
// statement whose rows nothing refers to costs one query, and only if its table has such
// keys.
func (t *localTx) cascade(ctx context.Context, table *schema.Table, st *sqlparse.Statement, before image.Image) (*cascade, error) {
	first := changedBy(table, st, before)
	if err := t.comeBack(ctx, first); err != nil {
		return nil, err
	}
	c := &cascade{t: t, updates: first.columns != nil}
	seen := map[string]image.Image{first.id(): before}
	for next := []referred{first}; len(next) > 0; next = next[1:] {
		keys, err := referredBy(ctx, t.session(), t.dialect(), next[0])
		if err != nil {
			return nil, err
		}
		for _, key := range keys {
			found, err := c.referring(ctx, next[0], key)
			if err != nil {
				return nil, err
			}
			shared, fresh, err := image.Split(found.table, found.rows, seen[found.id()])
			if err != nil {
				return nil, err
			}
			if found.columns == nil && found.table.FullName() == table.FullName() && len(shared.Rows) > 0 {
				c.nested = true
			}
			if found.columns != nil {
				c.along = append(c.along, changing{next[0], found, key})
				c.keys = c.along
				c.itself = c.itself || found.table.FullName() == table.FullName()
			}
			if found.rows = fresh; len(fresh.Rows) == 0 {
				continue
			}
			seen[found.id()] = image.Image{Table: fresh.Table, Rows: append(slices.Clone(seen[found.id()].Rows), fresh.Rows...)}
			if err := t.comeBack(ctx, found); err != nil {
				return nil, err
			}
			if err := c.add(found, table, before); err != nil {
				return nil, err
			}
			next = append(next, found)
		}
	}
	return c, nil
}

// comeBack refuses to delete or correct rows that violate a constraint which does not hold for older rows: no rollback could
// write them again.
func (t *localTx) comeBack(ctx context.Context, r referred) error {
	for _, constraint := range r.table.Unproven {
		keys, err := keysOf(r.table, r.rows)
		if err != nil || len(keys) == 0 {
			return err
		}
		if r.columns != nil && !slices.ContainsFunc(constraint.Columns, func(c string) bool { return slices.Contains(r.columns, c) }) {
			continue
		}
		where, args := image.WhereKeys(t.dialect(), r.table, keys, 1)
		found, err := t.session().Query(ctx, "SELECT 1 FROM "+r.table.Quoted(t.dialect())+` AS "qiao:row" WHERE (`+where+") AND "+constraint.Violated+" LIMIT 1", args...)
		if err != nil {
			return fmt.Errorf("look for rows of table %s that violate the constraint %s: %w", r.table.Name, constraint.Name, err)
		}
		if len(found) > 0 {
			return &sqlparse.Unsupported{
				Reason: fmt.Sprintf("table %s: a row violates the constraint %s, which was added with NOT VALID, so no rollback could write it again", r.table.Name, constraint.Name),
				Remedy: "correct or delete such rows outside global transactions",
			}
		}
	}
	return nil
}

// id names the table and the kind of change.
func (r referred) id() string {
	if r.columns == nil {
		return r.table.FullName()
	}
	return r.table.FullName() + "\x00" + strings.Join(r.columns, "\x00")
}

// restorable refuses what foreign keys have done to the rows of a table if a rollback could not restore it. Only keys that have acted
// count: an ORM sets columns to the values that they have.
func (c *cascade) restorable(table *schema.Table, was, is, gone image.Image) error {
	refuse := func(why string) error {
		return sqlparse.Refuse("foreign keys change rows of table "+table.Name+", and "+why, "change or delete those rows first")
	}
	cascades := map[bool]bool{}
	for _, k := range c.keys {
		if k.to.table.FullName() != table.FullName() || !(k.moves() && len(gone.Rows) > 0 || differ(was, is, k.key.Columns)) {
			continue
		}
		does := k.key.OnUpdate
		if k.from.columns == nil {
			does = k.key.OnDelete
		}
		if does == schema.SetDefault && k.moves() {
			return refuse("SET DEFAULT gives them another primary key")
		}
		cascades[does == schema.Cascade] = true
	}
	if c.updates && len(cascades) > 1 { // a rollback would find them neither as before nor as after
		return refuse("one key cascades while another takes their references away")
	}
	return nil
}

// differ tells whether a row has other values in one of the columns. The images have the same rows in the same order.
func differ(was, is image.Image, columns []string) bool {
	for i, row := range was.Rows {
		for _, column := range columns {
			before, _ := row.Field(column)
			if after, _ := is.Rows[i].Field(column); !image.Equal(before.Value, after.Value) {
				return true
			}
		}
	}
	return false
}

// add keeps the rows, but for those of the statement itself.
func (c *cascade) add(found referred, own *schema.Table, before image.Image) error {
	rows := found.rows
	if found.table.FullName() == own.FullName() {
		var err error
		if _, rows, err = image.Split(own, rows, before); err != nil {
			return err
		}
	}
	i := slices.IndexFunc(c.rows, func(r cascaded) bool { return r.table.FullName() == found.table.FullName() })
	if i < 0 {
		c.rows = append(c.rows, cascaded{found.table, rows})
		return nil
	}
	_, fresh, err := image.Split(found.table, rows, c.rows[i].image)
	c.rows[i].image.Rows = append(c.rows[i].image.Rows, fresh.Rows...)
	return err
}

// referring reads the rows that a foreign key changes along with those it refers to. They
// exist.
func (c *cascade) referring(ctx context.Context, r referred, key schema.Reference) (referred, error) {
	t, action := c.t, "ON UPDATE"
	if r.columns == nil {
		action = "ON DELETE"
	}
	name := key.Table
	if key.Schema != "" && key.Schema != "public" {
		name = key.Schema + "." + name
	}
	what := fmt.Sprintf("rows of table %s refer to rows of table %s, with which the foreign key changes them (%s)", name, r.table.Name, action)
	refuse := func(why string) error {
		return &sqlparse.Unsupported{Reason: what + ", and " + why, Remedy: "change or delete the rows of " + name + " first"}
	}
	if t.dialect() == schema.MySQL && key.Schema != "" {
		return referred{}, refuse("row locks cover only the database " + t.conn.res.database)
	}
	child, err := t.conn.res.tables.Table(ctx, catalogue{t.conn}, key.Schema, key.Table)
	if err != nil {
		return referred{}, fmt.Errorf("%s: %w", what, err)
	}
	found, change := referred{table: child, columns: key.Columns}, sqlparse.Update
	if r.columns == nil && key.OnDelete == schema.Cascade {
		if found.table, err = t.whole(ctx, "", key.Schema, key.Table); err != nil {
			return referred{}, fmt.Errorf("%s: %w", what, err)
		}
		child = found.table
		found.columns, change = nil, sqlparse.Delete
	}
	if err := refuseHazards(child, &sqlparse.Statement{Kind: change, Set: key.Columns}); err != nil {
		return referred{}, fmt.Errorf("%s: %w", what, err)
	}
	if found.rows, err = readReferring(ctx, t.session(), t.dialect(), r, key, child, image.Columns(child)); t.conn.res.suspectsSchema(err) {
		t.conn.res.tables.Invalidate(key.Schema, key.Table)
	}
	return found, err
}

// record records what became of the rows, the farthest first: a rollback begins at the end.
func (c *cascade) record(ctx context.Context) error {
	var deleted []cascaded
	for _, r := range slices.Backward(c.rows) {
		keys, err := keysOf(r.table, r.image)
		if err != nil {
			return err
		}
		after, err := readKeys(ctx, c.t.session(), c.t.dialect(), r.table, keys)
		if err != nil {
			return fmt.Errorf("after image of table %s: %w", r.table.Name, err)
		}
		kept, gone, err := image.Split(r.table, r.image, after)
		if err != nil {
			return err
		}
		switch {
		case len(gone.Rows) == 0:
		case c.updates:
			err = c.recordGone(cascaded{r.table, gone})
		default:
			deleted = append(deleted, cascaded{r.table, gone})
		}
		if err != nil {
			return err
		}
		was, is, err := image.Altered(r.table, kept, after)
		if err != nil {
			return err
		}
		if err := c.restorable(r.table, was, is, gone); err != nil {
			return err
		}
		if len(is.Rows) > 0 {
			if err := c.t.record(r.table, undo.Entry{Kind: sqlparse.Update, Before: was, After: is}); err != nil {
				return err
			}
		}
	}
	for _, r := range deleted {
		if err := c.recordGone(r); err != nil {
			return err
		}
	}
	return c.lockMoved(ctx)
}

// recordGone records rows that are not there any more under their keys.
func (c *cascade) recordGone(r cascaded) error {
	return c.t.record(r.table, undo.Entry{Kind: sqlparse.Delete, Before: r.image, After: image.Image{Table: r.image.Table}})
}

// onlyThese makes a DELETE of nested rows one by their keys. Its count does not tell whether it
// deleted others, which began to match after the image was taken.
func (c *cascade) onlyThese(ctx context.Context, table *schema.Table, st *sqlparse.Statement) (*sqlparse.Statement, error) {
	if !c.nested || !c.t.conn.res.db.rowLocks || st.Before.SQL != "" {
		return st, nil
	}
	if st.Returns {
		level, err := c.t.lowIsolation(ctx)
		if err != nil || level == "" {
			return st, err
		}
		return nil, &sqlparse.Unsupported{
			Reason: "a DELETE … RETURNING of rows that refer to each other with ON DELETE CASCADE, under " + level,
			Remedy: "leave RETURNING out, or use REPEATABLE READ",
		}
	}
	byKeys := *st
	byKeys.Before.SQL, byKeys.OrderBy = "DELETE FROM "+table.Quoted(c.t.dialect()), sqlparse.Expr{}
	return &byKeys, nil
}

// whereRefers is the condition for rows that refer to one of the values. SQLite compares by the
// collation of the column to which they refer.
func whereRefers(d schema.Dialect, parent *schema.Table, key schema.Reference, values [][]any, first int) (string, []any) {
	t := referrer(parent, key)
	if d != schema.SQLite {
		return image.WhereKeys(d, t, values, first)
	}
	same := make([]string, len(t.Columns))
	for i, c := range t.Columns {
		collation := "BINARY"
		for _, unique := range parent.Unique {
			for _, u := range unique.Columns {
				if strings.EqualFold(u.Name, key.To[i]) && u.Collation != "" {
					collation = u.Collation
				}
			}
		}
		same[i] = d.Quote(c.Name) + " = ? COLLATE " + collation
	}
	var args []any
	for _, row := range values {
		for i, v := range row {
			args = append(args, image.Arg(d, t.Columns[i], v))
		}
	}
	one := "(" + strings.Join(same, " AND ") + ")"
	return one + strings.Repeat(" OR "+one, len(values)-1), args
}

// referrer describes the columns of a foreign key as the primary key of its table, for a
// condition on them.
func referrer(parent *schema.Table, key schema.Reference) *schema.Table {
	t := &schema.Table{Name: key.Table, Schema: key.Schema, PrimaryKey: key.Columns}
	for i, to := range key.To {
		c, _ := parent.Column(to)
		c.Name = key.Columns[i]
		t.Columns = append(t.Columns, c)
	}
	return t
}

// values are those of the columns that a foreign key refers to. Nothing refers to NULL.
func (r referred) values(key schema.Reference) (all [][]any, err error) {
	for _, row := range r.rows.Rows {
		values := make([]any, 0, len(key.To))
		for _, to := range key.To {
			f, found := row.Field(to)
			if !found {
				return nil, &sqlparse.Unsupported{
					Reason: fmt.Sprintf("a foreign key of table %s refers to the column %s of table %s, whose value the database computes", key.Table, to, r.table.Name),
					Remedy: "let the key refer to the primary key",
				}
			}
			if f.Value != nil {
				values = append(values, f.Value)
			}
		}
		if len(values) == len(key.To) {
			all = append(all, values)
		}
	}
	return all, nil
}

// errReplica: a replica may lack rows that the statement changes.
var errReplica = errors.New("a proxy sent this read to a replica, although the local transaction writes: " +
	"have it send such a transaction to the primary as a whole")

// referredBy lists the foreign keys of which a row refers to one of the rows.
func referredBy(ctx context.Context, s session, d schema.Dialect, r referred) (found []schema.Reference, err error) {
	keys := r.keys()
	if len(keys) == 0 || len(r.rows.Rows) == 0 {
		return nil, nil
	}
	if d == schema.SQLite { // where each connection has them on or off
		on, err := s.Query(ctx, "SELECT 1 FROM pragma_foreign_keys WHERE foreign_keys = 1")
		if err != nil || len(on) == 0 {
			return nil, err
		}
	}
	for _, key := range keys {
		if key.Policies {
			return nil, &sqlparse.Unsupported{
				Reason: fmt.Sprintf("a foreign key of table %s may change rows along with those of table %s that row-level security hides", key.Table, r.table.Name),
				Remedy: "use a role with BYPASSRLS for this data source, or a foreign key without actions",
			}
		}
	}
	var parts []string
	var args []any
	refers := make([]bool, len(keys))
	ask := func() error {
		if len(parts) == 0 {
			return nil
		}
		if err := tellReferring(ctx, s, d, parts, args, refers); err != nil {
			return fmt.Errorf("look for rows that refer to table %s: %w", r.table.Name, err)
		}
		parts, args = nil, nil
		return nil
	}
	for i, key := range keys {
		values, err := r.values(key)
		if err != nil {
			return nil, err
		}
		for chunk := range slices.Chunk(values, valuesPerQuery(d, len(values))) {
			where, more := whereRefers(d, r.table, key, chunk, len(args)+1)
			part := fmt.Sprintf("SELECT %d AS n FROM %s WHERE %s LIMIT 1", i, d.QuoteTable(key.Schema, key.Table), where)
			if d == schema.MySQL { // else it would read the transaction's snapshot
				part = "(" + part + " FOR UPDATE)"
			} else {
				part = fmt.Sprintf("SELECT n FROM (%s) AS k%d", part, len(parts))
			}
			parts, args = append(parts, part), append(args, more...)
			if len(args) >= keysPerQuery {
				if err := ask(); err != nil {
					return nil, err
				}
			}
		}
	}
	if err := ask(); err != nil {
		return nil, err
	}
	for i, key := range keys {
		if refers[i] {
			found = append(found, key)
		}
	}
	return found, nil
}

// tellReferring sets refers at the numbers that the queries answer.
func tellReferring(ctx context.Context, s session, d schema.Dialect, queries []string, args []any, refers []bool) error {
	if d == schema.PostgreSQL {
		// This read takes no lock. Pgpool-II sends it to the primary because the function is
		// volatile; of a proxy that does not, the answer tells.
		queries = append(queries, "SELECT -1 WHERE pg_catalog.pg_is_in_recovery()")
	}
	rows, err := s.Query(ctx, union(d, queries), args...)
	if err != nil {
		return err
	}
	for _, row := range rows {
		n, err := image.Typed(schema.MySQL, schema.Column{DatabaseType: "bigint"}, row[0])
		if err != nil {
			return err
		}
		if n.(int64) < 0 {
			return errReplica
		}
		refers[n.(int64)] = true
	}
	return nil
}

// valuesPerQuery is how many of n values one condition takes.
func valuesPerQuery(d schema.Dialect, n int) int {
	if d == schema.PostgreSQL {
		return max(n, 1) // it takes them in one argument
	}
	return keysPerQuery
}

// readReferring reads and locks the rows of a foreign key's table that refer to the rows.
func readReferring(ctx context.Context, s session, d schema.Dialect, r referred, key schema.Reference, child *schema.Table, columns []schema.Column) (image.Image, error) {
	img := image.Image{Table: child.FullName()}
	values, err := r.values(key)
	if err != nil {
		return img, err
	}
	for chunk := range slices.Chunk(values, valuesPerQuery(d, len(values))) {
		where, args := whereRefers(d, r.table, key, chunk, 1)
		part, err := readImage(ctx, s, d, child, columns, child.Quoted(d)+" WHERE "+where+complete(d)+locking(d), args)
		if err != nil {
			return img, fmt.Errorf("read the rows of table %s that refer to table %s: %w", child.Name, r.table.Name, err)
		}
		img.Rows = append(img.Rows, part.Rows...)
	}
	return img, nil
}
