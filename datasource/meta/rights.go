package meta

import (
	"context"
	"fmt"

	"github.com/qiao-tx/qiao/datasource/schema"
)

// Rights returns a hazard (a reason to refuse a statement) for each kind of change
// to a table that a rollback could not undo because the connection's user lacks a
// privilege. For example, undoing an INSERT requires the DELETE privilege.
func Rights(ctx context.Context, conn Queryer, d schema.Dialect, schemaName, table string) ([]schema.Hazard, error) {
	if rights := catalogues[d].rights; rights != nil {
		return rights(ctx, conn, tableName{schema: schemaName, table: table})
	}
	return nil, nil
}

// missingRightHazard completes h with the reason and the remedy for a missing privilege.
func missingRightHazard(user, right, table, change string, h schema.Hazard) schema.Hazard {
	h.Reason = fmt.Sprintf("the user %s lacks the right %s, which a rollback needs after %s", user, right, change)
	h.Remedy = fmt.Sprintf("GRANT %s ON %s to this user, or make the change outside global transactions", right, table)
	return h
}

// These phrases name a kind of change in the reason of a hazard.
const (
	afterInsert = "an INSERT"
	afterUpdate = "an UPDATE"
	afterDelete = "a DELETE"
)
