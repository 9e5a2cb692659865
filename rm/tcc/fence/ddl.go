package fence

import (
	"context"
	"database/sql"
	"fmt"

	table "github.com/qiao-tx/qiao/script/client/tcc/db"
	"github.com/qiao-tx/qiao/script/ddl"
)

// DDL is the script of script/client/tcc/db that creates the table, named DefaultTable, for a database/sql driver:
// "mysql" (MariaDB too), "pgx" or "sqlite". It changes nothing where the table is.
func DDL(driver string) (string, error) {
	name := map[string]string{"mysql": "mysql", "pgx": "postgresql", "sqlite": "sqlite"}[driver]
	if name == "" {
		return "", fmt.Errorf("no fence table is known for the driver %q: want mysql, pgx or sqlite", driver)
	}
	script, err := table.Scripts.ReadFile(name + ".sql")
	return string(script), err
}

// CreateTable creates the table, named DefaultTable, where it is missing. It is an error if one is there that lacks
// columns.
func CreateTable(ctx context.Context, db *sql.DB, driver string) error {
	script, err := DDL(driver)
	if err != nil {
		return err
	}
	if err := ddl.Create(ctx, db, script); err != nil {
		return fmt.Errorf("create the fence table: %w", err)
	}
	return nil
}
