package postgres

import (
	"context"
	"fmt"

	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/schema"
)

var _ dialect.ImageReturner = (*Dialect)(nil)

func (d *Dialect) RowOrigin(table *schema.Table, qualifier string) string {
	qualifier = d.Quote(qualifier)
	xmax := "CAST(" + qualifier + ".xmax AS text)"
	if table.Partitioned { // a new row in a partition has no xmax
		xmax = "'0'"
	}
	return tableOID(table, qualifier) + ` AS "qiao:tableoid", ` + xmax + ` AS "qiao:xmax"`
}

// tableOID returns the expression for the OID of a row's table. For a row in a partition, it yields the OID of the
// partitioned table.
func tableOID(table *schema.Table, qualifier string) string {
	oid := "CAST(" + qualifier + ".tableoid AS text)"
	if !table.Partitioned {
		return oid
	}
	return fmt.Sprintf("CASE WHEN %d IN (SELECT CAST(relid AS oid) FROM pg_catalog.pg_partition_ancestors(%s.tableoid)) THEN '%d' ELSE %s END",
		table.OID, qualifier, table.OID, oid)
}

func (d *Dialect) CountUpdated(ctx context.Context, s dialect.Session, table *schema.Table, keys [][]any) (int, error) {
	where, args := d.WhereKeys("", table, keys)
	rows, err := s.Query(ctx, "SELECT 1 FROM "+table.Quoted(d.ID())+" WHERE CAST(xmax AS text) <> '0' AND "+where, args...)
	return len(rows), err
}

func (d *Dialect) RowVersions(ctx context.Context, s dialect.Session, table *schema.Table, keys [][]any) ([][]any, error) {
	where, args := d.WhereKeys("", table, keys)
	return s.Query(ctx, "SELECT tableoid::text || ctid::text FROM "+table.Quoted(d.ID())+" WHERE "+where+d.ForUpdate(dialect.LockValues, ""), args...)
}
