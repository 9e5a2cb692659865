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

	"github.com/qiao-tx/qiao/saga/machine"
)

// An ordinary transaction of the saga log needs up to eight round trips. This file
// packs the whole transaction into a single statement, which the database commits
// automatically. Each database needs a different SQL construct for that: see
// withQueries for PostgreSQL, compoundStatement for MariaDB, and rowUpsert for
// MySQL. If any condition of the group does not hold, the statement must change nothing.

// oneStatement builds a single statement that checks the conditions and makes the changes of a group. It returns false
// if it cannot express that group. If the statement is a query, it returns one boolean, which is true if the conditions
// held.
type oneStatement func(group []request, conditions []condition) (statement, bool)

// maxPackedChanges limits the number of changes in a single statement, to stay below the limit of 65,535 parameters.
const maxPackedChanges = 1024

// pack uses build to make the single statement for a group. It returns false if build is nil or cannot express the
// group, or if the statement would be too large.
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
	if !ok {
		return packed, false
	}
	return packed, len(packed.text)+estimateSize(packed.args) < s.limits.packetBytes/2
}

// chooseOneStatement sets s.buildSingleStatement to the first construct that the database supports, together with any
// proxy in front of it. It tests each construct with a write that must be refused, because the write requires epoch -1
// and no node has a negative epoch.
func (s *SQL) chooseOneStatement(ctx context.Context) {
	c := s.newConnection()
	defer c.drop()
	supports := func(build oneStatement) bool {
		row := &machine.Row{ID: "probe", InstanceID: "probe", Name: "probe", Started: time.Now(), Status: machine.Running}
		probe, err := s.requestOf(&machine.Batch{Guard: &machine.Instance{ID: "probe"}, Begun: []*machine.Row{row}})
		packed, ok := s.pack(build, []request{probe}, -1)
		if err != nil || !ok {
			return false
		}
		if err := c.connect(ctx); err != nil {
			return false
		}
		return errors.Is(c.sendPacked(ctx, packed), errCondition)
	}

	// These constructs need tables with the standard schema, and a database that
	// accepts the log's session settings.
	if !s.session.complete || !s.traits.standard {
		return
	}
	if s.dialect == postgresql {
		if supports(s.withQueries) {
			s.buildSingleStatement = s.withQueries
		}
		return
	}
	switch {
	case supports(s.compoundStatement):
		s.buildSingleStatement = s.compoundStatement
	case supports(s.rowUpsert):
		s.buildSingleStatement = s.rowUpsert
		s.upsertsRows = true
	}
}

// compoundStatement is the oneStatement for MariaDB. It wraps the ordinary statements of a transaction in a BEGIN NOT
// ATOMIC block.
func (s *SQL) compoundStatement(group []request, conditions []condition) (statement, bool) {
	// Each combination of changes needs its own prepared statement. Restarts come in bursts of varying size, so their
	// statements would rarely be reused, and would evict the statements of ordinary steps from the cache.
	if byKind := groupByKind(group); len(byKind[restartInstance])+len(byKind[fenceInstance]) > 0 {
		return statement{}, false
	}
	var text strings.Builder
	var args []any
	text.WriteString("BEGIN NOT ATOMIC DECLARE holds BOOL; DECLARE EXIT HANDLER FOR SQLEXCEPTION BEGIN ROLLBACK; RESIGNAL; END; START TRANSACTION; ")
	for _, stage := range splitIntoStages(conditions) {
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

// mysqlNullRefused is MySQL's error number for a NULL in a NOT NULL column. Both rowUpsert and compoundStatement
// deliberately fail with this error if a condition does not hold.
const mysqlNullRefused = 1048

// rowUpsert is the oneStatement for MySQL, which has no compound statements outside of stored programs. It handles only
// the most frequent write, in which steps end and begin. One INSERT … ON DUPLICATE KEY UPDATE adds the rows of the new
// steps, and updates the rows of the finished steps.
func (s *SQL) rowUpsert(group []request, conditions []condition) (statement, bool) {
	byKind := groupByKind(group)
	hasOtherChanges := slices.ContainsFunc(group, func(r request) bool { return !r.changesOnlyRows() })
	if hasOtherChanges || touchesARowTwice(byKind) {
		return statement{}, false
	}
	columns := slices.Concat(templates[insertRow].columns, []string{"excep", "output_params"})
	// If a condition does not hold, the first row's name evaluates to NULL, which makes the statement fail. The derived
	// table allows the conditions to read the table that is being written.
	check := s.conjunction(conditions, skipLocked)
	guard := "IF((SELECT holds FROM (SELECT " + check.text + " AS holds) AS checked), ?, NULL)"
	var rows []string
	var args []any
	for _, c := range slices.Concat(byKind[insertRow], byKind[updateRow]) {
		values := valuesOf(c)
		if c.kind == updateRow { // The row exists, but the INSERT still needs values for the NOT NULL columns.
			values["name"] = ""
			values["gmt_started"] = values["gmt_updated"]
		}
		placeholders := make([]string, len(columns))
		for n, column := range columns {
			placeholders[n] = "?"
			if column == "name" && len(rows) == 0 {
				placeholders[n] = guard
				args = append(args, check.args...)
			}
			args = append(args, values[column])
		}
		rows = append(rows, "("+strings.Join(placeholders, ", ")+")")
	}
	// A row without gmt_end is a new row, and must not be a duplicate. If it is, the statement assigns NULL to status
	// and so fails.
	text := "INSERT INTO " + rowTable + " (" + strings.Join(columns, ", ") + ") VALUES " + strings.Join(rows, ", ") +
		" ON DUPLICATE KEY UPDATE status = IF(VALUES(gmt_end) IS NULL, NULL, VALUES(status)), gmt_end = VALUES(gmt_end), " +
		"excep = VALUES(excep), output_params = VALUES(output_params), gmt_updated = VALUES(gmt_updated)"
	return statement{text, args}, len(rows) > 0
}

// changesOnlyRows reports whether the request only inserts and ends rows of steps or signals.
func (r request) changesOnlyRows() bool {
	return !slices.ContainsFunc(r.changes, func(c change) bool { return c.kind != insertRow && c.kind != updateRow })
}

// valuesOf maps the column names of a change to its arguments.
func valuesOf(c change) map[string]any { return valuesByColumn(templates[c.kind].fields(), c.args) }

func valuesByColumn(columns []string, args []any) map[string]any {
	values := make(map[string]any, len(columns))
	for n, column := range columns {
		values[column] = args[n]
	}
	return values
}

// touchesARowTwice reports whether several changes may affect the same row, so that their order matters. An example is
// a batch that inserts a row and also ends it.
func touchesARowTwice(byKind [changeKinds][]change) bool {
	// dropOverflow deletes all rows that hold a saga's oversized variables, and the
	// same request inserts them again.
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
			if t.inserts() { // The columns of an INSERT begin with the primary key.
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

// withQueries is the oneStatement for PostgreSQL. It builds a WITH statement that
// has one data-modifying query for each kind of change. The rows of each query are
// passed as one JSON parameter. So the statement's text does not depend on the size
// of the group, and PostgreSQL can reuse its plan. The statement has this shape:
//
//	WITH checked AS (SELECT … AND NOT EXISTS (a violated condition) AS holds),
//	change1 AS (INSERT … WHERE (SELECT holds FROM checked)), …
//	SELECT holds FROM checked
func (s *SQL) withQueries(group []request, conditions []condition) (statement, bool) {
	byKind := groupByKind(group)
	if touchesARowTwice(byKind) { // The queries of a WITH statement run in no defined order.
		return statement{}, false
	}
	var params jsonParameters
	// The first term is always true. Its purpose is to set the lock timeout for this
	// statement.
	text := fmt.Sprintf("WITH checked AS (SELECT set_config('lock_timeout', '%d', true) IS NOT NULL", lockTimeout.Milliseconds())
	// The conditions are sorted by kind. Each iteration adds one check for all conditions of one kind.
	for len(conditions) > 0 {
		kind := conditions[0].kind
		rule := conditionRules[kind]
		var keys []map[string]any
		for len(conditions) > 0 && conditions[0].kind == kind {
			keys = append(keys, valuesByColumn(rule.key, conditions[0].key))
			conditions = conditions[1:]
		}
		violated := " IS NOT NULL"
		if rule.mustExist {
			violated = " IS NULL"
		}
		text += " AND NOT EXISTS (SELECT 1 FROM " + params.addRows(rule.table, keys) + " WHERE (SELECT 1 FROM " + rule.table + " t WHERE " +
			sameKey(rule.key) + s.lockClause(kind, skipLocked) + ")" + violated + ")"
	}
	text += " AS holds)"

	for kind, changes := range byKind {
		if len(changes) > 0 {
			text += fmt.Sprintf(", change%d AS (%s)", kind, s.modifyingQuery(&params, changes))
		}
	}
	return statement{text + " SELECT holds FROM checked", params.args}, !params.failed
}

// modifyingQuery returns the INSERT, UPDATE or DELETE of withQueries for changes of one kind. The query has no effect
// unless the conditions hold.
func (s *SQL) modifyingQuery(params *jsonParameters, changes []change) string {
	kind := changes[0].kind
	t := templates[kind]
	var values []map[string]any
	for _, c := range changes {
		values = append(values, valuesOf(c))
	}
	source := params.addRows(t.table, values) + " WHERE (SELECT holds FROM checked)"
	columns := strings.Join(t.columns, ", ")
	if t.inserts() {
		text := "INSERT INTO " + t.table + " (" + columns + ") SELECT " + columns + " FROM " + source
		if kind == insertNotice {
			text += s.ignoreDuplicate()
		}
		return text
	}
	// The planner assumes that a function returns 100 rows, and would choose a sequential scan while the table is
	// small. It then keeps that plan as the table grows. The comparison of lengths is always true, but it makes the
	// planner expect one row and use the primary key.
	source += fmt.Sprintf(" AND length(r.%s) = length(r.%[1]s || '') AND ", t.key[0]) + sameKey(t.key)
	if len(t.columns) == 0 {
		return "DELETE FROM " + t.table + " t USING " + source
	}
	return "UPDATE " + t.table + " t SET (" + columns + ") = ROW(r." + strings.Join(t.columns, ", r.") + ") FROM " + source
}

// sameKey returns the SQL condition that joins the table, with alias t, to the rows of the JSON parameter, with alias
// r.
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

// addRows adds the rows as one JSON parameter. It returns the FROM expression that reads the parameter back as rows with
// alias r, using the column types of the table.
func (p *jsonParameters) addRows(table string, rows []map[string]any) string {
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
