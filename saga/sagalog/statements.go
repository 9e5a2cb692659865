package sagalog

import (
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/internal/ownsql"
)

// This file turns the changes of a group into SQL statements. For example, if three sagas each begin a step, their three
// changes of the kind insertRow become one INSERT with three rows.

// change is the insertion, update or deletion of one row. Its kind selects a statement template. args holds the values
// of the template's columns, followed by the values of the template's key.
type change struct {
	kind changeKind
	args []any
}

type changeKind uint8

// The kinds of changes, in the order in which a transaction makes them.
const (
	restartInstance changeKind = iota
	fenceInstance              // changes gmt_updated, so that the writes of the saga's previous run fail
	dropOwner                  // deletes the previous owner's row at a restart, before insertOwner
	dropOverflow               // deletes the rows that hold a saga's oversized variables
	insertDefinition
	insertInstance
	insertOwner
	insertRow
	updateRow    // records the end of a step
	resetRow     // reuses a step's row for another attempt
	noteInstance // updates the statuses and variables of a running saga
	finishInstance
	deleteOwner // deletes the owner row when the saga ends
	disown      // deletes the owner row only if it names this node; see SQL.disown
	deleteNotice
	insertNotice
	changeKinds // the number of kinds
)

// template describes the statement of a change: an INSERT if it has no key, a DELETE if it has no columns, and otherwise
// an UPDATE.
type template struct {
	table   string
	columns []string
	key     []string
}

func templateOf(table, columns, key string) template {
	return template{table, strings.Fields(columns), strings.Fields(key)}
}

// The tables. SQL.rewriteSQL replaces {p} with Config.TablePrefix.
const (
	instanceTable = "{p}state_machine_inst"
	rowTable      = "{p}state_inst"
	ownerTable    = "qiao_saga_owner"
)

var templates = [changeKinds]template{
	restartInstance:  templateOf(instanceTable, "is_running gmt_updated status compensation_status", "id"),
	fenceInstance:    templateOf(instanceTable, "gmt_updated", "id"),
	dropOwner:        templateOf(ownerTable, "", "machine_inst_id"),
	dropOverflow:     templateOf(rowTable, "", "machine_inst_id"),
	insertDefinition: templateOf("{p}state_machine_def", "id tenant_id app_name name status gmt_create ver type content recover_strategy comment_", ""),
	insertInstance: templateOf(instanceTable, "id machine_id tenant_id parent_id gmt_started business_key start_params is_running "+
		"status compensation_status end_params excep gmt_updated gmt_end", ""),
	insertOwner: templateOf(ownerTable, "machine_inst_id node", ""),
	insertRow: templateOf(rowTable, "id machine_inst_id name type gmt_started service_name service_method service_type is_for_update "+
		"input_params status business_key state_id_compensated_for state_id_retried_for gmt_updated gmt_end", ""),
	updateRow:      templateOf(rowTable, "gmt_end excep status output_params gmt_updated", "id machine_inst_id"),
	resetRow:       templateOf(rowTable, "status gmt_updated gmt_end excep output_params input_params business_key", "id machine_inst_id"),
	noteInstance:   templateOf(instanceTable, "status compensation_status end_params excep", "id"),
	finishInstance: templateOf(instanceTable, "gmt_end excep end_params status compensation_status is_running", "id"),
	deleteOwner:    templateOf(ownerTable, "", "machine_inst_id"),
	disown:         templateOf(ownerTable, "", "machine_inst_id node"),
	deleteNotice:   templateOf(ownerTable, "", "machine_inst_id"),
	insertNotice:   templateOf(ownerTable, "machine_inst_id node", ""),
}

func (t template) inserts() bool { return len(t.key) == 0 }

// fields returns the column names that correspond to a change's args.
func (t template) fields() []string { return slices.Concat(t.columns, t.key) }

// statement is SQL text with "?" for each of its args.
type statement struct {
	text string
	args []any
}

// groupByKind collects the changes of all requests in a group, indexed by kind.
func groupByKind(group []request) (byKind [changeKinds][]change) {
	for _, r := range group {
		for _, c := range r.changes {
			byKind[c.kind] = append(byKind[c.kind], c)
		}
	}
	return byKind
}

// statementsOf returns the statements that make the changes of a group. Changes of one kind share a statement, so the
// number of round trips hardly grows with the group.
func (s *SQL) statementsOf(group []request) (all []statement) {
	for _, changes := range groupByKind(group) {
		for len(changes) > 0 {
			n := s.rowsPerStatement(changes)
			all = append(all, s.statementOf(changes[:n]))
			changes = changes[n:]
		}
	}
	return all
}

// maxRowsPerStatement limits the number of rows that one statement changes.
const maxRowsPerStatement = 64

// rowsPerStatement returns how many of the leading changes fit into the next statement. All changes must have the same
// kind.
func (s *SQL) rowsPerStatement(changes []change) int {
	if kind := changes[0].kind; kind == dropOverflow || kind == disown { // These kinds do not select rows by primary key.
		return 1
	}
	bytes := 0
	for n, c := range changes[:min(len(changes), maxRowsPerStatement)] {
		bytes += estimateSize(c.args)
		if n > 0 && bytes > s.limits.packetBytes/2 { // Use only half a packet, because an UPDATE repeats the keys.
			return n
		}
	}
	return min(len(changes), maxRowsPerStatement)
}

// statementOf returns the statement for changes of one kind.
func (s *SQL) statementOf(changes []change) statement {
	kind := changes[0].kind
	t := templates[kind]
	if t.inserts() {
		row := "(" + ownsql.Repeat("?", ", ", len(t.columns)) + ")"
		text := "INSERT INTO " + t.table + " (" + strings.Join(t.columns, ", ") + ") VALUES " + ownsql.Repeat(row, ", ", len(changes))
		if kind == insertNotice {
			text += s.ignoreDuplicate()
		}
		return statement{text, argsFrom(changes, 0)}
	}
	where := " WHERE " + ownsql.Repeat(equalities(t.key, " AND "), " OR ", len(changes))
	keys := argsFrom(changes, len(t.columns))
	index := ""
	if s.traits.standard && len(changes) > 1 {
		index = ownsql.Primary
	}
	switch {
	case len(t.columns) == 0:
		return statement{s.dialect.DeleteByKey(t.table, index) + where, keys}
	case len(changes) == 1:
		return statement{"UPDATE " + t.table + " SET " + equalities(t.columns, ", ") + where, changes[0].args}
	}
	set := assignments(t, changes)
	return statement{"UPDATE " + t.table + s.dialect.IndexHint(index) + " SET " + set.text + where, append(set.args, keys...)}
}

// assignments returns the SET clause that gives several rows their own values, as in
// "status = CASE WHEN id = ? THEN ? WHEN id = ? THEN ? ELSE status END".
func assignments(t template, changes []change) statement {
	cases := ownsql.Repeat("WHEN "+equalities(t.key, " AND ")+" THEN ?", " ", len(changes))
	var clauses []string
	var args []any
	for n, column := range t.columns {
		clauses = append(clauses, column+" = CASE "+cases+" ELSE "+column+" END")
		for _, c := range changes {
			args = append(args, c.args[len(t.columns):]...)
			args = append(args, c.args[n])
		}
	}
	return statement{strings.Join(clauses, ", "), args}
}

// argsFrom concatenates the args of the changes, omitting the first skip arguments of each change.
func argsFrom(changes []change, skip int) (args []any) {
	for _, c := range changes {
		args = append(args, c.args[skip:]...)
	}
	return args
}

// equalities returns "a = ?" for each column, joined by the separator.
func equalities(columns []string, separator string) string {
	return strings.Join(columns, " = ?"+separator) + " = ?"
}

// ignoreDuplicate returns the clause that makes an INSERT into qiao_saga_node or qiao_saga_owner skip a row that
// already exists.
func (s *SQL) ignoreDuplicate() string {
	if s.dialect == mysql {
		return " ON DUPLICATE KEY UPDATE node = node"
	}
	return " ON CONFLICT DO NOTHING"
}
