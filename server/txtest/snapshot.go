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

// snapshot has the tables by their names, each preceded by that of its database.
type snapshot map[string]table

// stateTable holds the values of Flow.State.
const stateTable = "Flow.State"

type table struct {
	columns []string
	key     []string // empty without a primary key
	rows    []row
}

// row has the values by column.
type row map[string]value

type value struct {
	text string
	// now is whether the value was the current time when it was read.
	now bool
}

const null = "NULL"

// These queries list each table's name, its name in SQL, and its primary key.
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

// dialect has the queries for a database's tables, and for its triggers.
type dialect struct{ tables, triggers string }

// dialectOf asks the database, because the type of its driver may be wrapped.
func dialectOf(ctx context.Context, db *sql.DB) dialect {
	var version string
	if err := db.QueryRowContext(ctx, "SELECT version()").Scan(&version); err != nil {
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

var ownTable = regexp.MustCompile(`(?i)(^|\.)(undo_log|tcc_fence_log|seata_state_\w+|qiao_(resource|inbox|outbox\w*|saga_\w+))$`)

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
		t.rows = append(t.rows, row{"key": valueOf(key), "value": {text: valueOf(state[key]).text}})
	}
	s[stateTable] = t
	return s, nil
}

func (f *Flow) readDatabase(ctx context.Context, into snapshot, database string, db *sql.DB) error {
	_, tables, err := query[sql.NullString](ctx, db, dialectOf(ctx, db).tables)
	if err != nil {
		return err
	}
	for _, about := range tables {
		name, quoted, key := about[0].String, about[1].String, strings.Split(about[2].String, ",")
		if ownTable.MatchString(name) || f.ignores(name) {
			continue
		}
		ignored := func(column string) bool { return f.ignores(name + "." + column) }
		all, rows, err := query[any](ctx, db, "SELECT * FROM "+quoted)
		if err != nil {
			return fmt.Errorf("table %s, which Flow.Ignore can leave out: %w", name, err)
		}
		t := table{columns: slices.DeleteFunc(slices.Clone(all), ignored)}
		if !slices.ContainsFunc(key, func(column string) bool { return !slices.Contains(t.columns, column) }) {
			t.key = key
		}
		for _, values := range rows {
			r := row{}
			for i, v := range values {
				r[all[i]] = valueOf(v)
			}
			t.rows = append(t.rows, r)
		}
		if len(t.columns) > 0 {
			into[database+"."+name] = t
		}
	}
	return nil
}

func (f *Flow) ignores(name string) bool {
	return slices.ContainsFunc(f.Ignore, func(pattern string) bool {
		// A star must not span names, or "*_log" would hide columns as well as tables.
		matches, _ := path.Match(strings.ReplaceAll(pattern, ".", "/"), strings.ReplaceAll(name, ".", "/"))
		return matches || pattern == name
	})
}

func query[T any](ctx context.Context, db *sql.DB, text string) (columns []string, all [][]T, err error) {
	rows, err := db.QueryContext(ctx, text)
	if err != nil {
		return nil, nil, err
	}
	defer rows.Close()
	if columns, err = rows.Columns(); err != nil {
		return nil, nil, err
	}
	for rows.Next() {
		values, targets := make([]T, len(columns)), make([]any, len(columns))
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
		return value{fmt.Sprint(v), slices.ContainsFunc([]time.Time{time.Unix(v, 0), time.UnixMilli(v), time.UnixMicro(v), time.Unix(0, v)}, isNow)}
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

// isNow allows for the length of a test, and for the database's clock.
func isNow(t time.Time) bool { return time.Since(t).Abs() < 5*time.Minute }
