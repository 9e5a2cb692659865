package txtest

import (
	"context"
	"database/sql"
	"fmt"
	"maps"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
)

// snapshot holds the contents of all compared tables at one moment. Its keys have the form "database.table".
type snapshot map[string]table

// stateTable is the name of the pseudo-table that holds the values of Flow.State in a snapshot.
const stateTable = "Flow.State"

type table struct {
	columns []string
	key     []string // the primary key's columns, or empty if there is none
	rows    []row
}

// row maps column names to values.
type row map[string]value

// value is a database value, converted to text for comparison.
type value struct {
	text string
	// isCurrentTime is true if the value looked like the current time when it was read.
	isCurrentTime bool
}

const null = "NULL"

// These queries return one row for each table: its name, its quoted name for use in SQL, and the comma-separated
// columns of its primary key.
const (
	sqliteTables = `SELECT t.name, '"' || replace(t.name, '"', '""') || '"',
		(SELECT group_concat(c.name, ',') FROM pragma_table_info(t.name) c WHERE c.pk > 0)
		FROM pragma_table_list t WHERE t.schema = 'main' AND t.type IN ('table', 'virtual') AND t.name NOT GLOB 'sqlite_*'`
	mysqlTables = "SELECT t.table_name, CONCAT('`', REPLACE(t.table_name, '`', '``'), '`')," + `
		(SELECT GROUP_CONCAT(k.column_name) FROM information_schema.statistics k
			WHERE k.table_schema = DATABASE() AND k.table_name = t.table_name AND k.index_name = 'PRIMARY')
		FROM information_schema.tables t WHERE t.table_schema = DATABASE() AND t.table_type IN ('BASE TABLE', 'SYSTEM VERSIONED')`
	postgresTables = `SELECT CASE WHEN pg_table_is_visible(c.oid) THEN c.relname::text ELSE n.nspname || '.' || c.relname END,
		format('%I.%I', n.nspname, c.relname),
		(SELECT string_agg(a.attname, ',') FROM pg_index i JOIN pg_attribute a ON a.attrelid = c.oid AND a.attnum = ANY (i.indkey)
			WHERE i.indrelid = c.oid AND i.indisprimary)
		FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
		WHERE c.relkind IN ('r', 'p') AND NOT c.relispartition AND n.nspname !~ '^(pg_|information_schema$)'`
)

// dialect holds the queries that list a database's tables and triggers.
type dialect struct{ tables, triggers string }

// dialectOf detects the kind of database by a query. The driver's type cannot be used, because the driver may be
// wrapped.
func dialectOf(ctx context.Context, db *sql.DB) dialect {
	var version string
	if err := db.QueryRowContext(ctx, "SELECT version()").Scan(&version); err != nil { // SQLite has no such function.
		return dialect{sqliteTables, "SELECT name FROM sqlite_master WHERE type = 'trigger'"}
	}
	if strings.Contains(version, "PostgreSQL") {
		return dialect{postgresTables, "SELECT tgname::text FROM pg_trigger WHERE NOT tgisinternal"}
	}
	return dialect{mysqlTables, "SELECT trigger_name FROM information_schema.triggers WHERE trigger_schema = DATABASE()"}
}

func (f *Flow) hasTriggers(ctx context.Context) (bool, error) {
	for name, db := range f.Databases {
		_, triggers, err := query[string](ctx, db, dialectOf(ctx, db).triggers)
		if err != nil {
			return false, fmt.Errorf("list the triggers of database %s: %w", name, err)
		}
		if len(triggers) > 0 {
			return true, nil
		}
	}
	return false, nil
}

// ownTable matches the tables of Qiao and Seata, which are not compared.
var ownTable = regexp.MustCompile(`(?i)(^|\.)(undo_log|tcc_fence_log|seata_state_\w+|qiao_(resource|once|inbox|outbox\w*|saga_\w+))$`)

// snapshot reads all compared tables, and the values of Flow.State.
func (f *Flow) snapshot(ctx context.Context) (snapshot, error) {
	s := snapshot{}
	for name, db := range f.Databases {
		if err := f.readDatabase(ctx, s, name, db); err != nil {
			return nil, fmt.Errorf("read database %s: %w", name, err)
		}
	}
	if f.State == nil {
		return s, nil
	}
	state, err := f.State(ctx)
	if err != nil {
		return nil, fmt.Errorf("Flow.State: %w", err)
	}
	t := table{columns: []string{"key", "value"}, key: []string{"key"}}
	for _, key := range slices.Sorted(maps.Keys(state)) {
		// Keep only the text, so that a value of Flow.State is never excused as a
		// modification time.
		t.rows = append(t.rows, row{"key": valueOf(key), "value": {text: valueOf(state[key]).text}})
	}
	s[stateTable] = t
	return s, nil
}

// readDatabase adds the compared tables of one database to the snapshot into.
func (f *Flow) readDatabase(ctx context.Context, into snapshot, database string, db *sql.DB) error {
	_, tables, err := query[sql.NullString](ctx, db, dialectOf(ctx, db).tables)
	if err != nil {
		return err
	}
	for _, tableInfo := range tables {
		name := tableInfo[0].String
		quoted := tableInfo[1].String
		key := strings.Split(tableInfo[2].String, ",")
		if ownTable.MatchString(name) || f.ignores(name) {
			continue
		}

		ignored := func(column string) bool { return f.ignores(name + "." + column) }
		allColumns, rows, err := query[any](ctx, db, "SELECT * FROM "+quoted)
		if err != nil {
			return fmt.Errorf("table %s, which Flow.Ignore can leave out: %w", name, err)
		}

		t := table{columns: slices.DeleteFunc(slices.Clone(allColumns), ignored)}
		// The primary key can pair rows only if all of its columns are compared.
		notCompared := func(column string) bool { return !slices.Contains(t.columns, column) }
		if !slices.ContainsFunc(key, notCompared) {
			t.key = key
		}
		for _, values := range rows {
			r := row{}
			for i, v := range values {
				r[allColumns[i]] = valueOf(v)
			}
			t.rows = append(t.rows, r)
		}
		if len(t.columns) > 0 {
			into[database+"."+name] = t
		}
	}
	return nil
}

// ignores reports whether a pattern in Flow.Ignore matches name, which is "table" or "table.column".
func (f *Flow) ignores(name string) bool {
	return slices.ContainsFunc(f.Ignore, func(pattern string) bool {
		// A star must not match across a dot, or "*_log" would hide columns as well as tables.
		matches, _ := path.Match(strings.ReplaceAll(pattern, ".", "/"), strings.ReplaceAll(name, ".", "/"))
		return matches || pattern == name
	})
}

// query runs an SQL query, and returns the column names and all rows. Every value is scanned as a T.
func query[T any](ctx context.Context, db *sql.DB, text string) (columns []string, all [][]T, err error) {
	rows, err := db.QueryContext(ctx, text)
	if err != nil {
		return nil, nil, err
	}
	defer rows.Close()
	columns, err = rows.Columns()
	if err != nil {
		return nil, nil, err
	}
	for rows.Next() {
		values := make([]T, len(columns))
		targets := make([]any, len(columns))
		for i := range values {
			targets[i] = &values[i]
		}
		if err := rows.Scan(targets...); err != nil {
			return nil, nil, err
		}
		all = append(all, values)
	}
	return columns, all, rows.Err()
}

// valueOf converts a scanned value to text, and detects whether it is the current time.
func valueOf(v any) value {
	switch v := v.(type) {
	case nil:
		return value{text: null}
	case []byte:
		return valueOf(string(v))
	case string:
		return value{strconv.Quote(v), showsNow(v)}
	case time.Time:
		return value{v.Format(time.RFC3339Nano), isNow(v) || showsNow(v.Format(time.DateTime))}
	case int64:
		// The number may be a Unix time in any of the usual units.
		times := []time.Time{time.Unix(v, 0), time.UnixMilli(v), time.UnixMicro(v), time.Unix(0, v)}
		return value{fmt.Sprint(v), slices.ContainsFunc(times, isNow)}
	}
	return value{text: fmt.Sprint(v)}
}

// showsNow reports whether a text begins with the current time, in UTC or in the local zone.
func showsNow(text string) bool {
	text = strings.Replace(text[:min(len(text), len(time.DateTime))], "T", " ", 1)
	return slices.ContainsFunc([]*time.Location{time.UTC, time.Local}, func(zone *time.Location) bool {
		t, err := time.ParseInLocation(time.DateTime, text, zone)
		return err == nil && isNow(t)
	})
}

// isNow reports whether t is close to the current time. The margin allows for the duration of a test, and for the skew
// of the database's clock.
func isNow(t time.Time) bool { return time.Since(t).Abs() < 5*time.Minute }
