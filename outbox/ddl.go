package outbox

import (
	"context"
	"database/sql"
	"fmt"

	tables "github.com/qiao-tx/qiao/script/client/outbox/db"
	"github.com/qiao-tx/qiao/script/ddl"
)

// DDL returns the SQL script that creates the outbox's tables, from script/client/outbox/db. The driver is the name of
// a database/sql driver: "mysql" (also for MariaDB), "pgx" or "sqlite". The script leaves existing tables unchanged.
func DDL(driver string) (string, error) { return readScript("", driver) }

// DelayedDDL is like DDL, but its script also creates the table for delayed messages (see [Message.Due]).
func DelayedDDL(driver string) (string, error) {
	base, _ := DDL(driver) // an unknown driver is reported by the next call
	delayed, err := readScript("delayed_", driver)
	return base + delayed, err
}

// InboxDDL is like DDL, but its script creates the table of an [Inbox].
func InboxDDL(driver string) (string, error) { return readScript("inbox_", driver) }

// CreateTables creates the outbox's tables if they do not exist. It returns an error if an existing table lacks a
// required column.
func CreateTables(ctx context.Context, db *sql.DB, driver string) error {
	return createFromScript(ctx, db, driver, DDL, "the tables of the outbox")
}

// CreateDelayedTables is like CreateTables, but also creates the table for delayed messages. It runs [DelayedDDL].
func CreateDelayedTables(ctx context.Context, db *sql.DB, driver string) error {
	return createFromScript(ctx, db, driver, DelayedDDL, "the tables of the outbox")
}

// CreateInboxTable is like CreateTables, but creates the table of an [Inbox]. It runs [InboxDDL].
func CreateInboxTable(ctx context.Context, db *sql.DB, driver string) error {
	return createFromScript(ctx, db, driver, InboxDDL, "the table of the inbox")
}

// readScript returns the embedded SQL script for a driver. The prefix of the file name selects the tables.
func readScript(prefix, driver string) (string, error) {
	var name string
	switch driver {
	case "mysql", "sqlite":
		name = driver
	case "pgx":
		name = "postgresql"
	default:
		return "", fmt.Errorf("no outbox is known for the driver %q: want mysql, pgx or sqlite", driver)
	}
	script, err := tables.Scripts.ReadFile(prefix + name + ".sql")
	return string(script), err
}

// createFromScript runs the script that scriptFor returns for the driver. The description names the tables in errors.
func createFromScript(ctx context.Context, db *sql.DB, driver string, scriptFor func(string) (string, error), description string) error {
	script, err := scriptFor(driver)
	if err != nil {
		return err
	}
	if err := ddl.Create(ctx, db, script); err != nil {
		return fmt.Errorf("create %s: %w", description, err)
	}
	return nil
}
