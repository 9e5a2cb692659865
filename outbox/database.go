package outbox

import (
	"context"
	"database/sql"
	"fmt"
	"path/filepath"
	"strings"

	"github.com/qiao-tx/qiao/internal/ownsql"
	"github.com/qiao-tx/qiao/internal/shardproxy"
	"github.com/qiao-tx/qiao/internal/sqlerr"
	"github.com/qiao-tx/qiao/script/ddl"
)

// database is a connection pool with the name of its driver. Its methods hide the differences between MySQL, PostgreSQL
// and SQLite from Outbox and Inbox.
type database struct {
	pool   *ownsql.Pool
	driver string
}

func newDatabase(db *sql.DB, driver string) database {
	return database{&ownsql.Pool{DB: db, Dialect: ownsql.DialectOf(driver)}, driver}
}

// requireTable checks that a table exists. If it does not, the error names the qiao command that creates the table.
func (d database) requireTable(ctx context.Context, table, command string) error {
	switch err := ddl.Ask(withoutGlobalTx(ctx), d.pool.DB, "SELECT 1 FROM "+table+" WHERE 1 = 0"); {
	case sqlerr.NoTable(err):
		return fmt.Errorf("%w: create the table %s with qiao %s", err, table, command)
	case err != nil:
		return fmt.Errorf("look for the table %s: %w", table, err)
	}
	return nil
}

// warnOfShardingProxy logs a warning if the table is behind a sharding proxy.
func (d database) warnOfShardingProxy(ctx context.Context, table string) {
	if d.driver != "sqlite" {
		shardproxy.Warn(withoutGlobalTx(ctx), d.pool.DB, d.driver == "pgx", table)
	}
}

// readName returns the name of the database, followed by the PostgreSQL schema unless that is "public". The name is
// only a label for metrics and logs, so the driver's name is used instead if a proxy rejects the query.
func (d database) readName(ctx context.Context) string {
	var query string
	switch d.driver {
	case "mysql":
		query = "SELECT DATABASE()"
	case "pgx":
		query = "SELECT concat_ws('.', current_database(), NULLIF(current_schema(), 'public'))"
	case "sqlite":
		query = "SELECT file FROM pragma_database_list WHERE name = 'main'"
	}
	var name string
	err := d.pool.ScanRow(withoutGlobalTx(ctx), query, nil, &name)
	if err != nil || name == "" {
		return d.driver
	}
	return filepath.Base(name)
}

// hasTable reports whether a table exists. It queries the catalog rather than the table, because PostgreSQL logs an
// error for every query of a missing table.
func (d database) hasTable(ctx context.Context, table string) (has bool, err error) {
	var query string
	switch d.driver {
	case "mysql":
		query = "SELECT COUNT(*) > 0 FROM information_schema.tables WHERE table_schema = DATABASE() AND table_name = '%s'"
	case "pgx":
		query = "SELECT to_regclass('%s') IS NOT NULL"
	case "sqlite":
		query = "SELECT COUNT(*) > 0 FROM sqlite_master WHERE name = '%s'"
	}
	err = d.pool.ScanRow(ctx, fmt.Sprintf(query, table), nil, &has)
	return has, err
}

// maxPerStatement is the largest number of values in an IN list, and the page size of bulk operations. MariaDB converts a
// list of 1,000 values into a join, which may scan the table.
const maxPerStatement = 500

// sanitizeText makes text safe to store in a column of limit characters. It replaces zero bytes and invalid UTF-8 with "?",
// and truncates the result.
func sanitizeText(text string, limit int) string {
	text = strings.ReplaceAll(text, "\x00", "?")
	text = strings.ToValidUTF8(text, "?")
	return fmt.Sprintf("%.*s", limit, text)
}
