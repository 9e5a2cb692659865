package mysql

import (
	"context"
	"errors"
	"fmt"

	"github.com/qiao-tx/qiao/datasource/internal/dialect"
)

var _ dialect.LockChecker = (*Dialect)(nil)

// CheckSharedLocks returns an error for a TiDB server that does not take locks for LOCK IN SHARE MODE. By default TiDB
// rejects that clause. With tidb_enable_noop_functions it ignores the clause, so AT's reads could see outdated rows.
//
// TiDB is recognized by its variables, because an operator can change its version string.
func (*Dialect) CheckSharedLocks(ctx context.Context, s dialect.Session) error {
	const promotion = "tidb_enable_shared_lock_promotion"
	rows, err := s.Query(ctx, "SHOW VARIABLES WHERE Variable_name IN ('tidb_enable_noop_functions', '"+promotion+"')")
	if err != nil {
		return fmt.Errorf("ask whether the server is TiDB: %w", err)
	}
	if len(rows) == 0 {
		return nil
	}
	for _, row := range rows {
		name, value := dialect.Text(row[0]), dialect.Text(row[1])
		if name == promotion && (value == "ON" || value == "1") {
			return nil
		}
	}
	return errors.New("the server is TiDB, which takes no locks for the LOCK IN SHARE MODE that AT sends: add " + promotion +
		"=ON to the DSN, which needs TiDB 8.3 or later; tidb_enable_noop_functions only hides the problem")
}
