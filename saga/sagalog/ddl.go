package sagalog

import (
	"context"
	"database/sql"
	"fmt"
	"strings"

	"github.com/qiao-tx/qiao/internal/ownsql"
	schema "github.com/qiao-tx/qiao/script/client/saga/db"
	"github.com/qiao-tx/qiao/script/ddl"
)

// DDL returns the SQL script that creates the tables for a database: "mysql" (also for MariaDB), "postgresql" or
// "sqlite". It is the same script as in script/client/saga/db. Running it leaves existing tables unchanged.
func DDL(database string) (string, error) {
	script, err := schema.Scripts.ReadFile(database + ".sql")
	if err != nil {
		return "", fmt.Errorf("saga log: database %q: want mysql, postgresql or sqlite", database)
	}
	return string(script), nil
}

// CreateTables creates the missing tables, using Seata's default table names. It returns an error if an existing table
// lacks columns.
func CreateTables(ctx context.Context, db *sql.DB) error {
	d, err := dialectOf(ctx, db)
	if err != nil {
		return err
	}
	script, err := DDL(d.Name())
	if err != nil {
		return err
	}
	if err := ddl.Create(ctx, db, script); err != nil {
		return fmt.Errorf("saga log: create the tables: %w", err)
	}
	return nil
}

// dialectOf detects the kind of database by querying its version.
func dialectOf(ctx context.Context, db *sql.DB) (ownsql.Dialect, error) {
	var version string
	if db.QueryRowContext(ctx, "SELECT sqlite_version()").Scan(&version) == nil {
		return sqlite, nil
	}
	if err := db.QueryRowContext(ctx, "SELECT version()").Scan(&version); err != nil {
		return 0, fmt.Errorf("saga log: the database does not report its version: %w", err)
	}
	if strings.HasPrefix(version, "PostgreSQL") {
		return postgresql, nil
	}
	return mysql, nil
}
