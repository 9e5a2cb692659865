package postgres

import (
	"cmp"
	"context"
	"strconv"

	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/schema"
)

// writtenTablesQuery is the query for WrittenTables. It uses only functions, because they see the current catalogue whatever
// the transaction's snapshot is. If track_counts is off, each table that is locked for writing counts as having one
// written row.
const writtenTablesQuery = `SELECT t.object_names[1], t.object_names[2], root.object_names[1], root.object_names[2],
	(pg_stat_get_xact_tuples_inserted(l.relation) + pg_stat_get_xact_tuples_updated(l.relation) +
		pg_stat_get_xact_tuples_deleted(l.relation) + (NOT current_setting('track_counts')::bool)::int)::text,
	pg_stat_get_xact_tuples_inserted(l.relation)::text
	FROM (SELECT relation FROM pg_lock_status() WHERE pid = pg_backend_pid() AND locktype = 'relation' AND mode = 'RowExclusiveLock' OFFSET 0) AS l,
	pg_identify_object_as_address('pg_catalog.pg_class'::regclass, l.relation, 0) AS t,
	pg_identify_object_as_address('pg_catalog.pg_class'::regclass, COALESCE(pg_partition_root(l.relation)::oid, l.relation), 0) AS root
	WHERE t.type = 'table' AND t.object_names[1] !~ '^pg_'`

var _ dialect.TableWriteCounter = (*Dialect)(nil)

// WrittenTables returns the counts of written rows for each table that the
// transaction has locked for writing. AT compares the counts before and after a
// statement, to notice a new foreign key or trigger that the transaction's snapshot
// hides. Root is the partitioned table to which a partition belongs, and otherwise
// the table itself.
func (*Dialect) WrittenTables(ctx context.Context, s dialect.Session) (map[dialect.WrittenTable]dialect.Writes, error) {
	rows, err := s.Query(ctx, writtenTablesQuery)
	if err != nil {
		return nil, err
	}
	written := make(map[dialect.WrittenTable]dialect.Writes, len(rows))
	for _, row := range rows {
		total, totalErr := dialect.Int(row[4])
		inserted, insertedErr := dialect.Int(row[5])
		if err := cmp.Or(totalErr, insertedErr); err != nil {
			return nil, err
		}
		// Each table is named by two adjacent columns, its schema and its name.
		nameAt := func(column int) string {
			return schema.FullName(dialect.Text(row[column]), dialect.Text(row[column+1]))
		}
		table := dialect.WrittenTable{Name: nameAt(0), Root: nameAt(2)}
		written[table] = dialect.Writes{Rows: int(total), Inserted: int(inserted)}
	}
	return written, nil
}

const writtenVersionsQuery = `SELECT sum(pg_stat_get_xact_tuples_inserted(id) + pg_stat_get_xact_tuples_updated(id))::text,
	sum(pg_stat_get_xact_tuples_deleted(id) + pg_stat_get_xact_tuples_updated(id))::text
	FROM (SELECT $1::text::oid UNION SELECT relid::oid FROM pg_partition_tree($1::text::oid::regclass)) AS tree (id)`

// WrittenVersions implements dialect.TableWriteCounter.
func (*Dialect) WrittenVersions(ctx context.Context, s dialect.Session, table *schema.Table) (dialect.VersionCounts, error) {
	rows, err := s.Query(ctx, writtenVersionsQuery, strconv.FormatUint(uint64(table.OID), 10))
	if err != nil {
		return dialect.VersionCounts{}, err
	}
	added, addedErr := dialect.Int(rows[0][0])
	removed, removedErr := dialect.Int(rows[0][1])
	return dialect.VersionCounts{Added: int(added), Removed: int(removed)}, cmp.Or(addedErr, removedErr)
}
