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

// database hides how the drivers differ.
type database struct {
	db     *sql.DB
	driver string
}

// requireTable returns an error that names the command which creates a table, if that is missing.
func (d database) requireTable(ctx context.Context, table, command string) error {
	switch err := ddl.Ask(outside(ctx), d.db, "SELECT 1 FROM "+table+" WHERE 1 = 0"); {
	case sqlerr.NoTable(err):
		return fmt.Errorf("%w: create the table %s with qiao %s", err, table, command)
	case err != nil:
		return fmt.Errorf("look for the table %s: %w", table, err)
	}
	return nil
}

func (d database) warnOfShardingProxy(ctx context.Context, table string) {
	if d.driver != "sqlite" {
		shardproxy.Warn(outside(ctx), d.db, d.driver == "pgx", table)
	}
}

// readName returns the name of the database, with PostgreSQL's schema unless that is "public". The name is only a
// label, so the driver's will do if a proxy refuses the query.
func (d database) readName(ctx context.Context) string {
	query := map[string]string{
		"mysql":  "SELECT DATABASE()",
		"pgx":    "SELECT concat_ws('.', current_database(), NULLIF(current_schema(), 'public'))",
		"sqlite": "SELECT file FROM pragma_database_list WHERE name = 'main'",
	}[d.driver]
	var name string
	if err := d.db.QueryRowContext(outside(ctx), query).Scan(&name); err != nil || name == "" {
		return d.driver
	}
	return filepath.Base(name)
}

// hasTable asks the catalogue, because PostgreSQL logs every query of a missing table.
func (d database) hasTable(ctx context.Context, table string) (has bool, err error) {
	query := map[string]string{
		"mysql":  "SELECT COUNT(*) > 0 FROM information_schema.tables WHERE table_schema = DATABASE() AND table_name = '%s'",
		"pgx":    "SELECT to_regclass('%s') IS NOT NULL",
		"sqlite": "SELECT COUNT(*) > 0 FROM sqlite_master WHERE name = '%s'",
	}[d.driver]
	err = d.db.QueryRowContext(ctx, fmt.Sprintf(query, table)).Scan(&has)
	return has, err
}

// byID names a table in a statement that locks rows by their primary keys. Without a hint MySQL and MariaDB scan a
// small table, and so wait for every uncommitted row in it.
func (d database) byID(table string) string {
	if d.driver == "mysql" {
		return table + " FORCE INDEX (PRIMARY)"
	}
	return table
}

// deleteByID begins such a DELETE.
func (d database) deleteByID(table string) string {
	if d.driver == "mysql" {
		return "DELETE " + table + " FROM " + d.byID(table) // only the multiple-table form takes a hint
	}
	return "DELETE FROM " + table
}

// perStatement bounds a list of values. MariaDB turns one of 1,000 into a join, which may scan the table.
const perStatement = 500

// each calls row for each row of a query.
func (d database) each(ctx context.Context, query string, args []any, row func(*sql.Rows) error) error {
	rows, err := d.db.QueryContext(ctx, d.sql(query), args...)
	if err != nil {
		return err
	}
	defer rows.Close()
	for rows.Next() {
		if err := row(rows); err != nil {
			return err
		}
	}
	return rows.Err()
}

// sql writes a statement, whose placeholders are "?", in the database's own way.
func (d database) sql(statement string) string {
	if d.driver != "pgx" {
		return statement
	}
	return placeholder.Number(statement)
}

// in returns the list of placeholders for the values, and these as arguments.
func in[T any](values []T) (list string, args []any) {
	for _, v := range values {
		args = append(args, v)
	}
	return "(" + strings.TrimSuffix(strings.Repeat("?, ", len(values)), ", ") + ")", args
}

// storable returns as much of a text as a column of so many characters takes.
func storable(text string, limit int) string {
	return fmt.Sprintf("%.*s", limit, strings.ToValidUTF8(strings.ReplaceAll(text, "\x00", "?"), "?"))
}
