package fence

import (
	"context"
	"database/sql"
	"fmt"

	table "github.com/qiao-tx/qiao/script/client/tcc/db"
	"github.com/qiao-tx/qiao/script/ddl"
)

// DDL returns the SQL script that creates the fence table with the name DefaultTable. driver is the name of a
// database/sql driver: "mysql" (also for MariaDB), "pgx" or "sqlite". The script comes from script/client/tcc/db, and
// does nothing if the table already exists.
func DDL(driver string) (string, error) {
	var name string
	switch driver {
	case "mysql", "sqlite":
		name = driver
	case "pgx":
		name = "postgresql"
	default:
		return "", fmt.Errorf("no fence table is known for the driver %q: want mysql, pgx or sqlite", driver)
	}
	script, err := table.Scripts.ReadFile(name + ".sql")
	return string(script), err
}

// CreateTable creates the fence table with the name DefaultTable, unless it already exists. It returns an error if an
// existing table lacks required columns.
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
