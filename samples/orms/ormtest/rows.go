package ormtest

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource/schema"
)

// volatileValue matches values that differ between runs: timestamps from 2026 on, and random UUIDs. The initial rows have older
// timestamps, which are therefore still compared.
var volatileValue = regexp.MustCompile(`20(2[6-9]|[3-9]\d)-\d\d-\d\d[ T]\d\d:\d\d:\d\d(\.\d+)?(Z| ?[+-]\d\d:?\d\d)?( [A-Z]+)?( m=\S+)?|` +
	`[0-9a-f]{8}-[0-9a-f]{4}-4[0-9a-f]{3}-[0-9a-f]{4}-[0-9a-f]{12}`)

// maskVolatile replaces the values that differ between runs with a fixed text.
func maskVolatile(s string) string { return volatileValue.ReplaceAllString(s, "(of this run)") }

// listTablesQuery holds, for each dialect, the query that lists the tables of a database.
var listTablesQuery = map[schema.Dialect]string{
	schema.MySQL:      "SELECT table_name FROM information_schema.tables WHERE table_schema = DATABASE()",
	schema.PostgreSQL: "SELECT table_name FROM information_schema.tables WHERE table_schema = 'public'",
	schema.SQLite:     "SELECT name FROM sqlite_master WHERE type = 'table' AND name NOT LIKE 'sqlite%'",
}

// Rows returns all rows of the application's tables as sorted text, for comparison.
func (d *Database) Rows(t *testing.T) string {
	t.Helper()
	if d.tables == nil {
		d.tables = d.listTables(t)
	}
	var all strings.Builder
	for _, table := range d.tables {
		lines := d.query(t, "SELECT * FROM "+table)
		slices.Sort(lines)
		fmt.Fprintf(&all, "%s\n  %s\n", table, strings.Join(lines, "\n  "))
	}
	return all.String()
}

// listTables returns the sorted names of the application's tables. It leaves out Qiao's tables.
func (d *Database) listTables(t *testing.T) (tables []string) {
	t.Helper()
	for _, name := range d.query(t, listTablesQuery[d.dialect]) {
		name = strings.Trim(name, `"`)
		if name != "undo_log" && !strings.HasPrefix(name, "qiao_") {
			tables = append(tables, name)
		}
	}
	slices.Sort(tables)
	require.NotEmpty(t, tables)
	return tables
}

// query runs a query on the plain pool, and returns one line of text for each row.
func (d *Database) query(t *testing.T, query string) (lines []string) {
	t.Helper()
	rows, err := d.plain.QueryContext(t.Context(), query)
	require.NoError(t, err, query)
	defer rows.Close()
	columns, err := rows.Columns()
	require.NoError(t, err)
	row := make([]any, len(columns))
	scanTargets := make([]any, len(columns))
	for i := range row {
		scanTargets[i] = &row[i]
	}
	for rows.Next() {
		require.NoError(t, rows.Scan(scanTargets...))
		values := make([]string, len(row))
		for i, v := range row {
			switch v := v.(type) {
			case []byte:
				values[i] = fmt.Sprintf("%q", v)
			case string:
				values[i] = fmt.Sprintf("%q", v)
			default:
				values[i] = fmt.Sprint(v)
			}
		}
		lines = append(lines, strings.Join(values, " | "))
	}
	require.NoError(t, rows.Err())
	return lines
}
