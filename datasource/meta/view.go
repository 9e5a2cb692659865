package meta

import (
	"context"
	"fmt"

	"github.com/qiao-tx/qiao/datasource/schema"
)

// ViewQuery returns the defining query of a view that the database can update automatically, and "" for any other view.
// MySQL shows the query only to users with the SHOW VIEW privilege. Other users get ErrNotATable.
func ViewQuery(ctx context.Context, conn Queryer, d schema.Dialect, schemaName, view string) (string, error) {
	read := catalogues[d].view
	if read == nil {
		return "", nil
	}
	rows, err := read(ctx, conn, tableName{schema: schemaName, table: view})
	if err != nil {
		return "", err
	}
	if len(rows) == 0 {
		return "", nil
	}
	r := catalogueRow{values: rows[0]}
	if r.text(0) == "" && r.err == nil {
		return "", fmt.Errorf("%s: %w but a view whose definition this user may not read: GRANT SHOW VIEW on it, or use the tables beneath it",
			view, ErrNotATable)
	}
	return r.text(0), r.err
}
