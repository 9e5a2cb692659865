package outbox

import (
	"context"
	"database/sql"
	"fmt"
	"path/filepath"
	"strings"

	"github.com/qiao-tx/qiao/internal/placeholder"
	"github.com/qiao-tx/qiao/internal/shardproxy"
	"github.com/qiao-tx/qiao/internal/sqlerr"
	"github.com/qiao-tx/qiao/script/ddl"
)

// database is a connection pool with the name of its driver. Its methods hide the differences between MySQL, PostgreSQL
// and SQLite from Outbox and Inbox.
type database struct {
	db     *sql.DB
	driver string
}

// requireTable checks that a table exists. If it does not, the error names the qiao command that creates the table.
func (d database) requireTable(ctx context.Context, table, command string) error {
	switch err := ddl.Ask(withoutGlobalTx(ctx), d.db, "SELECT 1 FROM "+table+" WHERE 1 = 0"); {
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
		shardproxy.Warn(withoutGlobalTx(ctx), d.db, d.driver == "pgx", table)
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
	err := d.db.QueryRowContext(withoutGlobalTx(ctx), query).Scan(&name)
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
	err = d.db.QueryRowContext(ctx, fmt.Sprintf(query, table)).Scan(&has)
	return has, err
}

// withIndexHint returns the table reference for a statement that locks rows by primary key. For MySQL and MariaDB it adds an
// index hint. Without the hint they scan a small table, and the statement would then wait for every uncommitted row in
// it.
func (d database) withIndexHint(table string) string {
	if d.driver == "mysql" {
		return table + " FORCE INDEX (PRIMARY)"
	}
	return table
}

// deleteByID returns the start of a DELETE statement that selects rows by primary key, with the index hint of withIndexHint.
func (d database) deleteByID(table string) string {
	if d.driver == "mysql" {
		return "DELETE " + table + " FROM " + d.withIndexHint(table) // only the multiple-table syntax accepts a hint
	}
	return "DELETE FROM " + table
}

// maxPerStatement is the largest number of values in an IN list, and the page size of bulk operations. MariaDB converts a
// list of 1,000 values into a join, which may scan the table.
const maxPerStatement = 500

// forEachRow runs a query and calls scanRow for each row of the result.
func (d database) forEachRow(ctx context.Context, query string, args []any, scanRow func(*sql.Rows) error) error {
	rows, err := d.db.QueryContext(ctx, d.rebind(query), args...)
	if err != nil {
		return err
	}
	defer rows.Close()
	for rows.Next() {
		if err := scanRow(rows); err != nil {
			return err
		}
	}
	return rows.Err()
}

// rebind converts the "?" placeholders of a statement to the database's syntax, which is $1, $2, … for PostgreSQL.
func (d database) rebind(statement string) string {
	if d.driver != "pgx" {
		return statement
	}
	return placeholder.Number(statement)
}

// inList returns a placeholder list such as "(?, ?, ?)" for an IN condition, and the values as its arguments.
func inList[T any](values []T) (list string, args []any) {
	for _, v := range values {
		args = append(args, v)
	}
	return "(" + strings.TrimSuffix(strings.Repeat("?, ", len(values)), ", ") + ")", args
}

// sanitizeText makes text safe to store in a column of limit characters. It replaces zero bytes and invalid UTF-8 with "?",
// and truncates the result.
func sanitizeText(text string, limit int) string {
	text = strings.ReplaceAll(text, "\x00", "?")
	text = strings.ToValidUTF8(text, "?")
	return fmt.Sprintf("%.*s", limit, text)
}
