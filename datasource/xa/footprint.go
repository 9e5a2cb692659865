package xa

import (
	"bytes"
	"cmp"
	"context"
	"database/sql"
	"database/sql/driver"
	"fmt"
	"math"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/datasource/wrap"
)

// Limits on the footprints of a branch: their number, the size in bytes of a statement's text or of one argument, and
// the number of them that a slow statement is compared with.
const (
	maxFootprints         = 512
	maxFootprintText      = 16 << 10
	maxComparedFootprints = 64
)

// footprint records a statement that changes or locks rows, with its arguments. The footprints of a branch show whether
// a statement of another branch would miss its writes (unseen.go). They can also prove a deadlock, even if the database
// user may not see InnoDB's locks. A footprint is parsed only when its transaction has another branch.
type footprint struct {
	// query is "" if the statement exceeded the limits. tables then holds the tables that it has changed.
	query  string
	tables []string
	args   []any
	// lockedRows is a lower bound on the number of rows that the statement locked.
	lockedRows int64
	// insertID is the first key that the statement generated.
	insertID int64
	// returned holds the values of an INSERT's RETURNING, by column.
	returned map[string][]any
}

// unknownValue stands for a value that a footprint lacks. It equals nothing.
var unknownValue = math.NaN()

func isUnknown(v any) bool {
	f, ok := v.(float64)
	return ok && math.IsNaN(f)
}

// footprintOf copies st and its arguments, which the application may change afterwards.
func footprintOf(st *statement) footprint {
	f := footprint{query: st.query, args: make([]any, len(st.args)), lockedRows: 1} // recordFootprint corrects the count if the statement reports one.
	for i, arg := range st.args {
		f.args[i] = copyValue(arg.Value)
	}
	return f
}

// copyValue returns a copy of an argument that does not change, or unknownValue. pgx accepts arguments of any type.
func copyValue(v any) any {
	switch v := v.(type) {
	case nil, time.Time, [16]byte:
		return v
	case []byte:
		if len(v) > maxFootprintText {
			return unknownValue
		}
		return bytes.Clone(v)
	case string:
		if len(v) > maxFootprintText {
			return unknownValue
		}
		return v
	}
	isScalar := func(kind reflect.Kind) bool { return kind <= reflect.Float64 || kind == reflect.String }
	value := reflect.ValueOf(v)
	switch {
	case isScalar(value.Kind()):
		return v
	case value.Kind() == reflect.Slice && isScalar(value.Type().Elem().Kind()) && value.Len() <= maxFootprints:
		return reflect.AppendSlice(reflect.MakeSlice(value.Type(), 0, value.Len()), value).Interface()
	}
	converted, err := driver.DefaultParameterConverter.ConvertValue(v) // It follows pointers and calls Value.
	if err != nil || reflect.TypeOf(converted) == value.Type() {
		return unknownValue
	}
	return copyValue(converted)
}

// valueOf returns a value of the statement, or unknownValue.
func (f footprint) valueOf(v sqlparse.Value) any {
	switch {
	case v.Kind == sqlparse.ValueParam && v.Param < len(f.args):
		return f.args[v.Param]
	case v.Kind == sqlparse.ValueLiteral, v.Kind == sqlparse.ValueNull:
		return v.Literal
	}
	return unknownValue
}

func (f footprint) valuesOf(values []sqlparse.Value) (all []any) {
	for _, v := range values {
		all = append(all, f.valueOf(v))
	}
	return all
}

// recordFootprint adds the footprint of a successful statement to the branch, if the statement locked rows.
func (t *localTx) recordFootprint(st *statement) {
	dialect := t.conn.res.cfg.Dialect
	verb := sqlparse.Verb(dialect, st.query)
	if verb == "SAVEPOINT" || verb == "ROLLBACK" {
		t.noteSavepoint(st.query)
		return
	}
	if looksLikeRead(dialect, 0, st.query) && !sqlparse.Writes(dialect, st.query) || affectsNoRow(st) { // no lock is proven
		return
	}
	if len(t.footprints) >= maxFootprints || len(st.query) > maxFootprintText {
		f := footprint{tables: footprint{query: st.query}.writtenTables(dialect)}
		if !slices.ContainsFunc(t.footprints, func(other footprint) bool { return slices.Equal(other.tables, f.tables) }) {
			t.footprints = append(t.footprints, f)
		}
		return
	}
	f := footprintOf(st)
	if st.result != nil {
		f.lockedRows, _ = st.result.RowsAffected()
		f.insertID, _ = st.result.LastInsertId()
	}
	if st.rows != nil && verb == "INSERT" {
		f.returned = columnsOf(*st.rows)
	}
	t.footprints = append(t.footprints, f)
}

// noteSavepoint drops the footprints of the statements that a ROLLBACK TO undoes.
func (t *localTx) noteSavepoint(query string) {
	words := strings.Fields(strings.ToLower(strings.TrimRight(query, "; \t\r\n")))
	name := strings.Trim(words[len(words)-1], "`\"")
	if sqlparse.Verb(t.conn.res.cfg.Dialect, query) == "ROLLBACK" {
		if count, known := t.footprintsAt[name]; known { // A comment may hide the name.
			t.footprints = slices.Clip(t.footprints[:min(count, len(t.footprints))])
		}
		return
	}
	if t.footprintsAt == nil {
		t.footprintsAt = map[string]int{}
	}
	t.footprintsAt[name] = len(t.footprints)
}

// columnsOf returns the values of buffered rows by column. It reads a copy of rows, so that their position stays.
func columnsOf(rows wrap.KeptRows) map[string][]any {
	columns := map[string][]any{}
	values := make([]driver.Value, len(rows.Columns()))
	for rows.Next(values) == nil {
		for i, name := range rows.Columns() {
			columns[name] = append(columns[name], copyValue(values[i]))
		}
	}
	return columns
}

// needsOwnRows reports whether the slow statement of w needs a row that an earlier
// branch of its global transaction has locked through this data source. If so, it is
// deadlocked, because that branch keeps its locks until the global transaction ends.
func (w *waiter) needsOwnRows(ctx context.Context) bool {
	r := w.tx.conn.res
	earlier := r.siblings(w.tx.xid, w.tx.branch)
	if len(earlier) == w.comparedBranches { // An earlier call has compared these branches without finding an overlap.
		return false
	}
	found, err := r.db.findBlocker(ctx, w.tx, footprintOf(w.st), earlier)
	if found == nil && err == nil {
		w.comparedBranches = len(earlier)
	}
	return found != nil
}

// findBlocker compares f with the footprints of the candidates, and returns the first branch that has locked a row that
// f needs.
func (d *mysqlDatabase) findBlocker(ctx context.Context, t *localTx, f footprint, candidates []*branch) (_ *branch, lastErr error) {
	r := t.conn.res
	if r.switchesDatabases.Load() || sqlparse.MySQL == nil { // After USE, table names are ambiguous. Without the parser, nothing can be compared.
		return nil, nil
	}
	var setting string // the SQL mode of the sessions that overlap uses; they share the application's DSN
	if err := r.pool.QueryRowContext(ctx, "SELECT "+sqlparse.SessionMode+" LIMIT 1").Scan(&setting); err != nil {
		return nil, err
	}
	mode := sqlparse.ModeOf(setting)
	wanted := f.parse(mode)
	if wanted == nil || wanted.Limit.SQL != "" { // with LIMIT, the statement may stop before the locked row
		return nil, nil
	}
	for _, b := range candidates {
		footprints := b.footprints()
		for _, earlier := range footprints[:min(len(footprints), maxComparedFootprints)] {
			locked := earlier.parse(mode)
			if locked == nil || locked.table() != wanted.table() {
				continue
			}
			found, err := overlap(ctx, r.pool.DB, locked, wanted)
			if found {
				return b, nil
			}
			if err != nil {
				lastErr = err
			}
		}
	}
	return nil, lastErr
}

// rowSet is a parsed footprint.
type rowSet struct {
	footprint
	*sqlparse.Statement
}

// unrepeatablePattern matches variables, subqueries and SKIP LOCKED. A condition with one of these may select different rows
// in another session.
var unrepeatablePattern = regexp.MustCompile(`(?i)\B@|\b(SELECT|SKIP)\b`)

// parse returns the set of rows that the statement locks. It returns nil unless the rows are in a single table and
// another session can select them without side effects.
func (f footprint) parse(mode sqlparse.Mode) *rowSet {
	st, err := sqlparse.MySQL.Parse(f.query, mode)
	if err != nil {
		return nil
	}
	locksRows := st.Kind != sqlparse.Read && st.Kind != sqlparse.Local
	if !locksRows || st.Joined != nil || st.Params != len(f.args) {
		return nil
	}
	_, calls := sqlparse.BodyIn(schema.MySQL, mode, st.Where.SQL)
	if len(calls) > 0 || st.Unrepeatable {
		return nil
	}
	if unrepeatablePattern.MatchString(st.Where.SQL + " " + st.ForUpdateSuffix) {
		return nil
	}
	return &rowSet{f, st}
}

func quote(name string) string { return "`" + strings.ReplaceAll(name, "`", "``") + "`" }

func (s *rowSet) table() string {
	if s.Schema == "" {
		return quote(s.Table)
	}
	return quote(s.Schema) + "." + quote(s.Table)
}

// overlap reports whether some row is in both locked and wanted. Its query takes no locks.
func overlap(ctx context.Context, db *sql.DB, locked, wanted *rowSet) (found bool, err error) {
	level := sql.LevelReadCommitted     // shows the rows as the earlier statement found them
	if locked.Kind == sqlparse.Insert { // The inserted rows are not committed yet.
		level = sql.LevelReadUncommitted
	}
	tx, err := db.BeginTx(ctx, &sql.TxOptions{Isolation: level, ReadOnly: true})
	if err != nil {
		return false, err
	}
	defer func() { _ = tx.Rollback() }() // it has only read
	rows, err := tx.QueryContext(ctx, "SHOW COLUMNS FROM "+locked.table())
	if err != nil {
		return false, err
	}
	columns, err := wrap.ScanAll(rows)
	if err != nil {
		return false, err
	}
	isWanted, wantedArgs := wanted.condition(columns)
	isLocked, lockedArgs := locked.condition(columns)
	// The inner query selects the rows that the earlier statement matches, and the
	// outer query checks whether one of them is wanted. If more rows match than the
	// earlier statement locked, it is unknown which of them are locked, so nothing
	// is proven. The LIMIT reads one extra row to detect that.
	query := fmt.Sprintf("SELECT COUNT(IF(%s, 1, NULL)) > 0 AND COUNT(*) <= %d FROM (SELECT * FROM %s %s WHERE %s LIMIT %d) %s",
		isWanted, locked.lockedRows, locked.table(), quote(locked.Qualifier()), isLocked, locked.lockedRows+1, quote(wanted.Qualifier()))
	err = tx.QueryRowContext(ctx, query, append(wantedArgs, lockedArgs...)...).Scan(&found)
	return found, err
}

// condition returns a WHERE condition that selects the rows of s, and its arguments. The rows of an INSERT are selected
// by primary key. columns is the table's output of SHOW COLUMNS.
func (s *rowSet) condition(columns [][]any) (condition string, args []any) {
	if s.Kind != sqlparse.Insert {
		for _, i := range s.Where.Params {
			args = append(args, s.args[i])
		}
		return cmp.Or(s.Where.SQL, "TRUE"), args
	}
	// Build a condition such as: FALSE OR a = ? AND b = ? OR a = ? AND b = ?
	condition = "FALSE"
	for _, row := range s.Rows {
		operator := " OR "
		for i, column := range columns {
			name := text(column[0])
			key := text(column[3])
			extra := text(column[5])
			if key != "PRI" {
				continue
			}
			v := s.insertedValue(row, i, name)
			if v == nil && s.insertID != 0 && strings.Contains(extra, "auto_increment") {
				v = s.insertID
			}
			condition += operator + quote(name) + " = ?"
			args = append(args, v)
			operator = " AND "
		}
	}
	return condition, args
}

// insertedValue returns the value that a row of an INSERT has for column i of the table, or nil if it is unknown.
func (s *rowSet) insertedValue(row []sqlparse.Value, i int, column string) any {
	if s.Columns != nil {
		i = slices.IndexFunc(s.Columns, func(c string) bool { return strings.EqualFold(c, column) })
	}
	switch {
	case i < 0 || i >= len(row):
		return nil
	case row[i].Kind == sqlparse.ValueParam:
		return s.args[row[i].Param]
	}
	return row[i].Literal
}
