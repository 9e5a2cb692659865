package at

import (
	"context"
	"fmt"
	"slices"
	"strconv"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/datasource/undo"
)

// sparesOthers refuses to undo entry i, which is e, while that would change rows of others by foreign keys.
func (r *Resource) sparesOthers(ctx context.Context, s session, table *schema.Table, e undo.Entry, current image.Image, entries, instants []undo.Entry, i int) error {
	switch e.Kind {
	case sqlparse.Insert:
		return r.othersRefer(ctx, s, withSeenKeys(table), current, entries[:i+1], instants)
	case sqlparse.Update:
		return r.othersLose(ctx, s, table, e.Before, current, entries, instants)
	default:
		return nil
	}
}

// othersRefer tells, before inserted rows are deleted, that rows refer to them which the
// database would delete or change as well. They belong to others, unless one of the entries
// inserted them.
func (r *Resource) othersRefer(ctx context.Context, s session, table *schema.Table, inserted image.Image, entries, instants []undo.Entry) error {
	gone := referred{table: table, rows: inserted}
	keys, err := referredBy(ctx, s, r.cfg.Dialect, gone)
	if err != nil {
		return err
	}
	for _, key := range keys {
		n, child, err := r.others(ctx, s, gone, key, entries, instants)
		if err != nil {
			return err
		}
		if n > 0 {
			return fmt.Errorf("undo an INSERT into table %s: %d rows of table %s refer to its rows by now, and would go with them: the rollback waits until they are deleted or refer to others",
				table.Name, n, child)
		}
	}
	return nil
}

// othersLose tells, before rows get their former values back, that rows of others refer to the present ones, and that the
// database would take these references away.
func (r *Resource) othersLose(ctx context.Context, s session, table *schema.Table, before, current image.Image, entries, instants []undo.Entry) error {
	for _, key := range table.References {
		if key.OnUpdate != schema.SetNull && key.OnUpdate != schema.SetDefault {
			continue
		}
		values := image.Image{Table: before.Table}
		for _, row := range before.Rows {
			values.Rows = append(values.Rows, slices.DeleteFunc(slices.Clone(row), func(f image.Field) bool {
				return !table.IsKey(f.Name) && !slices.Contains(key.To, f.Name)
			}))
		}
		_, changed, err := image.Altered(table, values, current)
		if err != nil {
			return err
		}
		only := *table
		only.References = []schema.Reference{key}
		present := referred{table: &only, rows: changed, columns: key.To}
		found, err := referredBy(ctx, s, r.cfg.Dialect, present)
		if err != nil {
			return err
		}
		if len(found) == 0 {
			continue
		}
		n, child, err := r.others(ctx, s, present, key, entries, instants)
		if err != nil {
			return err
		}
		if n > 0 {
			return fmt.Errorf("undo an UPDATE of table %s: %d rows of table %s refer to its new values by now, and would lose these references: the rollback waits until they are deleted or refer to others",
				table.Name, n, child)
		}
	}
	return nil
}

// others counts the rows of a table that refer to such rows and are not ours. If those are to be deleted, ours are those that the
// entries inserted, else all of the entries: a rollback restores them.
func (r *Resource) others(ctx context.Context, s session, to referred, key schema.Reference, entries, instants []undo.Entry) (n int, table string, err error) {
	child, err := r.tables.Table(ctx, s, key.Schema, key.Table)
	if err != nil {
		return 0, "", err
	}
	others, err := readReferring(ctx, s, r.cfg.Dialect, to, key, child, keyColumns(child))
	if err != nil {
		return 0, "", err
	}
	for i, e := range entries {
		own, inUTC := withRows(e), withRows(instants[i])
		if to.columns == nil && e.Kind != sqlparse.Insert || own.Table != child.FullName() {
			continue
		}
		if r.cfg.Dialect == schema.PostgreSQL {
			image.Kept(child, own, &own, &inUTC)
			if own, err = retyped(child, own, inUTC); err != nil {
				return 0, "", err
			}
		}
		if _, others, err = image.Split(child, others, own); err != nil {
			return 0, "", err
		}
	}
	return len(others.Rows), child.Name, nil
}

// isUnseen tells a foreign key whose rows the session cannot be relied on to read.
func isUnseen(key schema.Reference) bool { return key.Policies || key.Unreadable }

// withSeenKeys is table without such foreign keys. For those see restoring.guardUnseen.
func withSeenKeys(table *schema.Table) *schema.Table {
	seen := *table
	seen.References = slices.DeleteFunc(slices.Clone(table.References), isUnseen)
	return &seen
}

// guardUnseen calls write, which deletes n inserted rows, and fails if rows that the session cannot read went with them. The caller then
// rolls its transaction back, which brings those rows back.
func (w restoring) guardUnseen(ctx context.Context, n int, write func() error) error {
	if w.kind != sqlparse.Insert {
		return write()
	}
	keys := slices.DeleteFunc(referred{table: w.table}.keys(), func(k schema.Reference) bool { return !isUnseen(k) })
	before, err := changedRows(ctx, w.s, keys)
	if err != nil {
		return err
	}
	if err := write(); err != nil {
		return err
	}
	after, err := changedRows(ctx, w.s, keys)
	if err != nil {
		return err
	}
	for i, key := range keys {
		others := after[i] - before[i]
		if name := schema.FullName(key.Schema, key.Table); name == w.table.FullName() || name == w.table.Root {
			others -= n
		}
		if others > 0 {
			return fmt.Errorf("rows of table %s refer to its inserted rows by now, and would go with them: the rollback waits until they are deleted or refer to others", key.Table)
		}
	}
	return nil
}

// changedRows asks PostgreSQL how many rows this session has recently deleted or updated in the table of each key, with its partitions.
// That needs no privilege and includes what foreign keys did. Within a transaction the numbers only grow.
func changedRows(ctx context.Context, s session, keys []schema.Reference) (counts []int, err error) {
	for _, key := range keys {
		rows, err := s.Query(ctx, `SELECT sum(pg_catalog.pg_stat_get_xact_tuples_deleted(p.oid) + pg_catalog.pg_stat_get_xact_tuples_updated(p.oid))::text
			FROM pg_catalog.pg_class AS c JOIN pg_catalog.pg_namespace AS n ON n.oid = c.relnamespace,
			LATERAL (SELECT c.oid UNION SELECT relid::oid FROM pg_catalog.pg_partition_tree(c.oid)) AS p (oid)
			WHERE n.nspname = $1::text AND c.relname = $2::text AND pg_catalog.current_setting('track_counts')::bool`, key.Schema, key.Table)
		if err != nil {
			return nil, fmt.Errorf("count the changed rows of table %s: %w", key.Table, err)
		}
		count, err := strconv.Atoi(text(rows[0][0]))
		if err != nil { // it is NULL
			return nil, fmt.Errorf("cannot tell whether rows of table %s refer to the inserted ones: turn PostgreSQL's track_counts on, unless that table was just renamed or dropped", key.Table)
		}
		counts = append(counts, count)
	}
	return counts, nil
}
