package postgres

import (
	"context"
	"fmt"

	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/schema"
)

var _ dialect.ImageReturner = (*Dialect)(nil)

// RowOrigin returns two columns that AT adds to a statement's RETURNING clause. The
// first is the OID of the row's table, which shows whether the statement has changed
// the expected table. The second is the row's xmax, which is "0" unless an upsert
// has updated the row rather than inserted it. For a partitioned table it is always
// "0"; see CountUpdated.
func (d *Dialect) RowOrigin(table *schema.Table, qualifier string) string {
	if table.SystemColumnsDenied { // AT refuses this user's writes, and queries can do without the origin, as joins do.
		return fmt.Sprintf(`CAST(%d AS text) AS "qiao:tableoid", CAST(0 AS text) AS "qiao:xmax"`, table.OID)
	}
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

// CountUpdated counts the rows among keys that an upsert has updated rather than
// inserted. It serves partitioned tables, where RETURNING cannot show xmax.
func (d *Dialect) CountUpdated(ctx context.Context, s dialect.Session, table *schema.Table, keys [][]any) (int, error) {
	where, args := d.WhereKeys("", table, keys)
	rows, err := s.Query(ctx, "SELECT 1 FROM "+table.Quoted(d.ID())+" WHERE CAST(xmax AS text) <> '0' AND "+where, args...)
	return len(rows), err
}
