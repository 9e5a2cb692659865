// Package ddl runs the SQL scripts that create Qiao's tables. It sends one statement at a time, because not every
// driver accepts several statements in one call. Start reading at [Create].
package ddl

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"regexp"
	"strings"

	"github.com/qiao-tx/qiao/internal/sqlctx"
	"github.com/qiao-tx/qiao/internal/sqlerr"
)

// ErrIncomplete means that an existing table lacks columns. The table is not changed.
var ErrIncomplete = errors.New("a table is there, but lacks columns")

// Create runs a script that creates missing tables, and then checks that each table has all columns of the script. If
// an existing table lacks columns, the error wraps ErrIncomplete and explains how to repair the table.
func Create(ctx context.Context, db *sql.DB, script string) error {
	runErr := Run(ctx, db, script)
	// Check the columns even if the script has failed, and prefer the more helpful ErrIncomplete to the script's error.
	for _, statement := range Statements(script) {
		table, columns := parseCreateTable(statement)
		if table == "" {
			continue
		}
		err := Ask(ctx, db, "SELECT "+columns+" FROM "+table+" WHERE 1 = 0")
		if err == nil {
			continue
		}
		tableExists := Ask(ctx, db, "SELECT 1 FROM "+table+" WHERE 1 = 0") == nil
		if tableExists {
			return fmt.Errorf("%w: %s: %w; add them as the script that creates the table has them, or, if it is empty, drop it and create it again",
				ErrIncomplete, table, err)
		}
	}
	return runErr
}

// MissingTable returns the first table of a script that does not exist, or "" if all exist.
func MissingTable(ctx context.Context, db *sql.DB, script string) (string, error) {
	for _, statement := range Statements(script) {
		table, _ := parseCreateTable(statement)
		if table == "" {
			continue
		}
		switch err := Ask(sqlctx.Bookkeeping(ctx), db, "SELECT 1 FROM "+table+" WHERE 1 = 0"); {
		case sqlerr.NoTable(err):
			return table, nil
		case err != nil:
			return "", fmt.Errorf("look for the table %s: %w", table, err)
		}
	}
	return "", nil
}

// Ask runs a query, discards its rows, and returns its error. Callers use it to probe whether a table or column exists.
func Ask(ctx context.Context, db *sql.DB, query string) error {
	rows, err := db.QueryContext(ctx, query)
	if err != nil {
		return err
	}
	return errors.Join(rows.Err(), rows.Close())
}

var (
	createTablePattern = regexp.MustCompile(`^CREATE TABLE IF NOT EXISTS (\w+) \(`)
	columnPattern      = regexp.MustCompile(`(?m)^ +([a-z]\w*) `) // skips constraints and keys, whose keywords are in upper case
)

// parseCreateTable parses a CREATE TABLE statement of Qiao's scripts, and returns the table's name and its comma-separated
// columns. For any other statement it returns empty strings.
func parseCreateTable(statement string) (table, columns string) {
	match := createTablePattern.FindStringSubmatch(statement)
	if match == nil {
		return "", ""
	}
	var all []string
	for _, column := range columnPattern.FindAllStringSubmatch(statement, -1) {
		all = append(all, column[1])
	}
	return match[1], strings.Join(all, ", ")
}

// Run runs the statements of a script in order. Several processes may run the same script at the same time.
func Run(ctx context.Context, db *sql.DB, script string) error {
	ctx = sqlctx.Bookkeeping(ctx)
	for _, statement := range Statements(script) {
		_, err := db.ExecContext(ctx, statement)
		if lostCreationRace(statement, err) {
			_, err = db.ExecContext(ctx, statement)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// lostCreationRace reports whether PostgreSQL refused a CREATE … IF NOT EXISTS because another session created the same
// object at the same time. That session has committed by then, so a second attempt finds the object.
func lostCreationRace(statement string, err error) bool {
	const uniqueViolation, duplicateTable, duplicateObject = "23505", "42P07", "42710"
	switch sqlerr.SQLState(err) {
	case uniqueViolation, duplicateTable, duplicateObject:
		return strings.Contains(statement, " IF NOT EXISTS ")
	}
	return false
}

// Statements splits a script into statements, and drops the lines that start with "--". A statement ends with a
// semicolon at the end of a line. Lines may end with LF or CRLF.
func Statements(script string) []string {
	var text strings.Builder
	for line := range strings.Lines(strings.ReplaceAll(script, "\r\n", "\n")) {
		if !strings.HasPrefix(line, "--") {
			text.WriteString(line)
		}
	}
	var statements []string
	for statement := range strings.SplitSeq(text.String()+"\n", ";\n") {
		statement = strings.TrimSpace(statement)
		if statement != "" {
			statements = append(statements, statement)
		}
	}
	return statements
}
