package sagalog

import (
	"context"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/qiao-tx/qiao/internal/sqlerr"
	"github.com/qiao-tx/qiao/saga/machine"
)

// A transaction of the log needs up to eight round trips. This file packs it into a single statement, which the database
// commits by itself. Each database needs another construct for that.

// oneStatement returns a statement that checks the conditions and makes the changes of a group, or false if it cannot
// express that group. If the statement is a query, its one value says whether the conditions held.
type oneStatement func(group []request, conditions []condition) (statement, bool)

// maxPackedChanges bounds the changes in a single statement, which keeps it below the limit of 65,535 parameters.
const maxPackedChanges = 1024

// pack returns the single statement for a group, if there is one.
func (s *SQL) pack(build oneStatement, group []request, epoch int64) (statement, bool) {
	changes := 0
	for _, r := range group {
		changes += len(r.changes)
	}
	conditions := s.conditionsOf(group, epoch)
	if build == nil || changes > maxPackedChanges || len(conditions) > maxConditions {
		return statement{}, false
	}
	packed, ok := build(group, conditions)
	return packed, ok && len(packed.text)+size(packed.args) < s.limits.packet/2
}

// chooseOneStatement selects the first construct that the database, and any proxy before it, understands. It tries each
// with a write that must be refused, because no node has a negative epoch.
func (s *SQL) chooseOneStatement(ctx context.Context) {
	c := s.newConnection()
	defer c.drop()
	understands := func(build oneStatement) bool {
		row := &machine.Row{ID: "probe", InstanceID: "probe", Name: "probe", Started: time.Now(), Status: machine.Running}
		probe, err := s.requestOf(&machine.Batch{Guard: &machine.Instance{ID: "probe"}, Begun: []*machine.Row{row}})
		packed, ok := s.pack(build, []request{probe}, -1)
		return err == nil && ok && c.connect(ctx) == nil && errors.Is(c.sendPacked(ctx, packed), errCondition)
	}
	switch {
	case !s.session.limited || !s.shape.standard:
	case s.dialect == postgresql:
		if understands(s.withQueries) {
			s.atOnce = s.withQueries
		}
	case !s.autocommits(ctx):
	case understands(s.compoundStatement):
		s.atOnce = s.compoundStatement
	case understands(s.rowUpsert):
		s.atOnce = s.rowUpsert
		s.upsertsRows = true
	}
}

// autocommits reports whether MySQL commits each statement outside of a transaction. A DSN can turn that off.
func (s *SQL) autocommits(ctx context.Context) bool {
	on, err := s.column(ctx, "SELECT @@autocommit")
	return err == nil && slices.Equal(on, []string{"1"})
}

// certainlyFailed reports whether the error of a single statement proves that it was rolled back. Any other error may
// have come from its commit.
func certainlyFailed(err error) bool {
	const mysqlSignal = 1644 // a trigger has refused a row
	state := sqlerr.SQLState(err)
	return sqlerr.Duplicate(err) || sqlerr.BadValue(err) || sqlerr.LockTimeout(err) || sqlerr.Deadlock(err) ||
		sqlerr.NoTable(err) || sqlerr.Denied(err) || sqlerr.ReadOnly(err) || sqlerr.MySQLNumber(err) == mysqlSignal ||
		strings.HasPrefix(state, "23") || strings.HasPrefix(state, "42") || strings.HasPrefix(state, "P0")
}

// compoundStatement wraps the ordinary statements of a transaction in MariaDB's BEGIN NOT ATOMIC.
func (s *SQL) compoundStatement(group []request, conditions []condition) (statement, bool) {
	// A server prepares each combination of changes anew. Restarts come in bursts of ever different sizes, and would only
	// evict the statements of ordinary steps.
	if len(groupByKind(group)[restartInstance]) > 0 {
		return statement{}, false
	}
	var text strings.Builder
	var args []any
	text.WriteString("BEGIN NOT ATOMIC DECLARE holds BOOL; DECLARE EXIT HANDLER FOR SQLEXCEPTION BEGIN ROLLBACK; RESIGNAL; END; START TRANSACTION; ")
	for _, stage := range stages(conditions) {
		check := s.conjunction(stage, waitForLocks)
		fmt.Fprintf(&text, "SELECT %s INTO holds; IF NOT holds THEN SIGNAL SQLSTATE '45000' SET MYSQL_ERRNO = %d; END IF; ", check.text, mysqlNullRefused)
		args = append(args, check.args...)
	}
	for _, st := range s.statementsOf(group) {
		text.WriteString(st.text + "; ")
		args = append(args, st.args...)
	}
	text.WriteString("COMMIT; END")
	return statement{text.String(), args}, true
}

// mysqlNullRefused is MySQL's error for a NULL in a NOT NULL column. Both of the statements for MySQL and MariaDB fail
// with it if a condition does not hold.
const mysqlNullRefused = 1048

// rowUpsert is for MySQL, which has no compound statement outside of stored programs. It covers the most frequent write,
// in which steps end and begin: one INSERT adds the new rows, and updates the others as duplicates.
func (s *SQL) rowUpsert(group []request, conditions []condition) (statement, bool) {
	byKind := groupByKind(group)
	if slices.ContainsFunc(group, func(r request) bool { return !r.changesOnlyRows() }) || touchesARowTwice(byKind) {
		return statement{}, false
	}
	columns := slices.Concat(templates[insertRow].columns, []string{"excep", "output_params"})
	// The name of the first row is NULL, which fails the statement, unless the conditions hold. The derived table lets
	// them read the table that is being written.
	check := s.conjunction(conditions, skipLocked)
	guard := "IF((SELECT holds FROM (SELECT " + check.text + " AS holds) AS checked), ?, NULL)"
	var rows []string
	var args []any
	for _, c := range slices.Concat(byKind[insertRow], byKind[updateRow]) {
		values := valuesOf(c)
		if c.kind == updateRow { // the row exists, but the INSERT needs values for the NOT NULL columns
			values["name"] = ""
			values["gmt_started"] = values["gmt_updated"]
		}
		marks := make([]string, len(columns))
		for n, column := range columns {
			marks[n] = "?"
			if column == "name" && len(rows) == 0 {
				marks[n] = guard
				args = append(args, check.args...)
			}
			args = append(args, values[column])
		}
		rows = append(rows, "("+strings.Join(marks, ", ")+")")
	}
	// A row without an end is a new one. It must not be a duplicate, so that case assigns NULL too.
	return statement{"INSERT INTO " + rowTable + " (" + strings.Join(columns, ", ") + ") VALUES " + strings.Join(rows, ", ") +
		" ON DUPLICATE KEY UPDATE status = IF(VALUES(gmt_end) IS NULL, NULL, VALUES(status)), gmt_end = VALUES(gmt_end), " +
		"excep = VALUES(excep), output_params = VALUES(output_params), gmt_updated = VALUES(gmt_updated)", args}, len(rows) > 0
}

// changesOnlyRows reports whether the request only inserts and ends rows of steps or signals.
func (r request) changesOnlyRows() bool {
	return !slices.ContainsFunc(r.changes, func(c change) bool { return c.kind != insertRow && c.kind != updateRow })
}

// valuesOf returns the args of a change by their column.
func valuesOf(c change) map[string]any { return named(templates[c.kind].fields(), c.args) }

func named(columns []string, args []any) map[string]any {
	values := make(map[string]any, len(columns))
	for n, column := range columns {
		values[column] = args[n]
	}
	return values
}

// touchesARowTwice reports whether the order of the changes matters, as when a batch inserts a row and also ends it.
func touchesARowTwice(byKind [changeKinds][]change) bool {
	if len(byKind[dropOverflow]) > 0 {
		return true
	}
	type row struct {
		table string
		key   [2]any
	}
	touched := map[row]bool{}
	for kind, changes := range byKind {
		t := templates[kind]
		for _, c := range changes {
			key := c.args[len(t.columns):]
			if t.inserts() { // their columns begin with the primary key
				key = c.args
			}
			r := row{table: t.table, key: [2]any{key[0]}}
			if t.table == rowTable {
				r.key[1] = key[1]
			}
			if touched[r] {
				return true
			}
			touched[r] = true
		}
	}
	return false
}

// withQueries is for PostgreSQL: each kind of change is a data-modifying query of one WITH statement. Its rows are
// passed as one JSON parameter, so the text does not depend on the size of the group, and its plan is reused.
func (s *SQL) withQueries(group []request, conditions []condition) (statement, bool) {
	byKind := groupByKind(group)
	if touchesARowTwice(byKind) { // the queries of a WITH statement have no order
		return statement{}, false
	}
	var p jsonParameters
	text := fmt.Sprintf("WITH checked AS (SELECT set_config('lock_timeout', '%d', true) IS NOT NULL", lockTimeout.Milliseconds())
	for len(conditions) > 0 {
		kind := conditions[0].kind
		r := rules[kind]
		var keys []map[string]any
		for ; len(conditions) > 0 && conditions[0].kind == kind; conditions = conditions[1:] {
			keys = append(keys, named(r.key, conditions[0].key))
		}
		violated := " IS NOT NULL"
		if r.exists {
			violated = " IS NULL"
		}
		text += " AND NOT EXISTS (SELECT 1 FROM " + p.rows(r.table, keys) + " WHERE (SELECT 1 FROM " + r.table + " t WHERE " +
			sameKey(r.key) + s.lockClause(kind, skipLocked) + ")" + violated + ")"
	}
	text += " AS holds)"
	for kind, changes := range byKind {
		if len(changes) > 0 {
			text += fmt.Sprintf(", change%d AS (%s)", kind, s.modifyingQuery(&p, changes))
		}
	}
	return statement{text + " SELECT holds FROM checked", p.args}, !p.failed
}

func (s *SQL) modifyingQuery(p *jsonParameters, changes []change) string {
	kind := changes[0].kind
	t := templates[kind]
	var values []map[string]any
	for _, c := range changes {
		values = append(values, valuesOf(c))
	}
	source := p.rows(t.table, values) + " WHERE (SELECT holds FROM checked)"
	columns := strings.Join(t.columns, ", ")
	if t.inserts() {
		text := "INSERT INTO " + t.table + " (" + columns + ") SELECT " + columns + " FROM " + source
		if kind == insertNotice {
			text += s.ignoreDuplicate()
		}
		return text
	}
	// The planner expects 100 rows from a function, and would scan a young table for them. It keeps that plan while the
	// table grows. The comparison of lengths is always true, but makes it expect one row, and use the primary key.
	source += fmt.Sprintf(" AND length(r.%s) = length(r.%[1]s || '') AND ", t.key[0]) + sameKey(t.key)
	if len(t.columns) == 0 {
		return "DELETE FROM " + t.table + " t USING " + source
	}
	return "UPDATE " + t.table + " t SET (" + columns + ") = ROW(r." + strings.Join(t.columns, ", r.") + ") FROM " + source
}

// sameKey returns the condition that joins the table t to the parameter's rows r.
func sameKey(key []string) string {
	var terms []string
	for _, column := range key {
		terms = append(terms, "t."+column+" = r."+column)
	}
	return strings.Join(terms, " AND ")
}

// jsonParameters collects the parameters of withQueries. failed is set if JSON cannot carry a value unchanged.
type jsonParameters struct {
	args   []any
	failed bool
}

// rows adds a parameter, and returns the expression that reads it as rows r with the column types of a table.
func (p *jsonParameters) rows(table string, rows []map[string]any) string {
	for _, row := range rows {
		for column, value := range row {
			switch v := value.(type) {
			case nil:
				delete(row, column)
			case []byte:
				row[column] = `\x` + hex.EncodeToString(v)
			case string:
				p.failed = p.failed || !utf8.ValidString(v)
			}
		}
	}
	text, err := json.Marshal(rows)
	p.failed = p.failed || err != nil
	p.args = append(p.args, string(text))
	return "json_populate_recordset(NULL::" + table + ", ?::text::json) r"
}
