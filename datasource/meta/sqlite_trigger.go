package meta

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/datasource/schema"
)

// This file reads the triggers and ON CONFLICT clauses of a SQLite table, and
// decides whether they endanger a rollback. If they may change other rows, they
// result in a hazard, which is a reason to refuse some statements on the table.
//
// A row-local trigger, which reads and writes only the row that fired it, can be
// accepted. AT tests its effect with a trial undo, in which phase one tries out the
// rollback of a change. A SQLite trigger cannot assign to NEW, so it changes its own
// row with a statement such as
//
//	UPDATE orders SET updated_at = datetime('now') WHERE id = NEW.id;
//
// This file rewrites such statements as assignments, which the analysis for all
// databases understands. A triggerBody is a stream of lower-case tokens, and its
// take methods consume tokens that match. A copy of it, named ahead, serves to look
// ahead without consuming anything.

// sqliteLanguage lists the words and functions that a row-local SQLite trigger may
// use, in addition to those that all databases share.
var sqliteLanguage = &language{
	quotes: "\"`", takeClock: (*triggerBody).takeSQLiteClock,
	// FAIL and ROLLBACK are left out: RAISE(FAIL) keeps part of a change, and RAISE(ROLLBACK) would end the transaction
	// during a trial undo.
	words: strings.Fields("set abort ignore isnull notnull"),
	calls: strings.Fields("select where raise glob ifnull iif min max instr hex printf format typeof json_extract json_valid"),
}

// sqliteOnConflict matches the clauses of CREATE TABLE that make an ordinary statement replace or skip rows, or end the
// transaction.
var sqliteOnConflict = regexp.MustCompile(`(?i)\bON\s+CONFLICT\s+(REPLACE|IGNORE|FAIL|ROLLBACK)\b`)

// readSQLiteHazards returns the hazards of a table's ON CONFLICT clauses and triggers. It also adds the triggers to t.
func readSQLiteHazards(ctx context.Context, conn Queryer, t *schema.Table) (hazards []schema.Hazard, err error) {
	rows, err := conn.Query(ctx, `SELECT type, name, sql FROM main.sqlite_schema WHERE type IN ('table', 'trigger') AND tbl_name = ? COLLATE NOCASE`, t.Name)
	if err != nil {
		return nil, err
	}
	var triggers []trigger
	for _, row := range rows {
		r := catalogueRow{values: row}
		kind := r.text(0)
		name := r.text(1)
		definition := r.text(2)
		if kind == "trigger" {
			triggers = append(triggers, analyzeSQLiteTrigger(t, name, definition))
		} else if clause := sqliteOnConflict.FindString(definition); clause != "" {
			hazards = append(hazards, schema.Hazard{
				Insert: true, Update: true,
				Reason: fmt.Sprintf("the table is defined with %s, so a plain statement does not only change the rows it names", strings.ToUpper(clause)),
				Remedy: "leave that clause out of the table's definition",
			})
		}
		if r.err != nil {
			return nil, r.err
		}
	}
	// A SQLite trigger assigns columns with an UPDATE statement, so an INSERT can also fire the UPDATE triggers.
	if slices.ContainsFunc(triggers, func(r trigger) bool { return r.Insert && len(r.Assigns) > 0 }) {
		for i, r := range triggers {
			triggers[i].Insert = r.Insert || r.Update
		}
	}
	return append(hazards, triggerHazards(t, triggers)...), nil
}

// analyzeSQLiteTrigger analyzes a CREATE TRIGGER statement.
func analyzeSQLiteTrigger(t *schema.Table, name, text string) trigger {
	trig := trigger{Trigger: schema.Trigger{Name: name, Insert: true, Update: true, Delete: true}}
	b, reliable := tokenizeBody(sqliteLanguage, text)

	// Parse the header: CREATE TRIGGER name [BEFORE | AFTER] event [OF columns] ON table [FOR EACH ROW].
	event := slices.IndexFunc(b.rest, func(s string) bool { return s == "insert" || s == "update" || s == "delete" })
	on := slices.Index(b.rest, "on")
	foundHeader := event >= 1 && on >= event
	if !reliable || !foundHeader || slices.Contains(b.rest[:on], "[") {
		return trig // assume that the trigger fires for all events and may do anything
	}
	trig.Insert = b.rest[event] == "insert"
	trig.Update = b.rest[event] == "update"
	trig.Delete = b.rest[event] == "delete"
	firesAfterWrite := b.rest[event-1] == "after" && !trig.Delete
	b.rest = b.rest[on+1:]
	b.takeWords("main .")
	b.takeName()
	b.takeWords("for each row")
	ahead := *b
	always := on == event+1 && ahead.take("begin") // there is neither an OF list nor a WHEN clause

	// Rewrite the updates of the trigger's own row as assignments, and analyze the result.
	var tokens []string
	for len(b.rest) > 0 {
		ahead = *b
		if set, ok := ahead.takeOwnRowUpdate(t); ok && firesAfterWrite {
			tokens = append(tokens, set...)
			b.rest = ahead.rest
		} else {
			tokens = append(tokens, b.next())
		}
	}
	b.rest = tokens
	trig.analyze(b, t, always)
	return trig
}

// takeOwnRowUpdate consumes an UPDATE of the row that fired the trigger. It returns the equivalent tokens in the form SET
// NEW.a = …, which analyze understands.
func (b *triggerBody) takeOwnRowUpdate(t *schema.Table) (tokens []string, ok bool) {
	if !b.take("update") {
		return nil, false
	}
	if table, _ := b.takeName(); !strings.EqualFold(table, t.Name) {
		return nil, false
	}

	// Copy the SET clause, and put "new ." before each unqualified column.
	last := ""
	for !b.take("where") {
		ahead := *b
		name, _ := ahead.takeName()
		if _, found := t.Column(name); found && last != "." && !ahead.take("(") {
			tokens = append(tokens, "new", ".")
		}
		last = b.next()
		if last == "" || last == ";" {
			return nil, false
		}
		tokens = append(tokens, last)
	}

	// The WHERE clause must compare the row id or all key columns with NEW or OLD, as in "id = NEW.id".
	var compared []string
	byRowID := false
	for {
		column, _ := b.takeName()
		if !b.takeWords("= new .") && !b.takeWords("= old .") {
			return nil, false
		}
		rowColumn, _ := b.takeName()
		if !strings.EqualFold(column, rowColumn) {
			return nil, false
		}
		_, declared := t.Column(column)
		if declared && !t.IsKey(column) {
			return nil, false
		}
		compared = append(compared, column)
		if column == "rowid" && !declared {
			byRowID = true
		}
		if !b.take("and") {
			break
		}
	}
	notCompared := func(column string) bool { return !containsFold(compared, column) }
	byPrimaryKey := len(t.PrimaryKey) > 0 && !slices.ContainsFunc(t.PrimaryKey, notCompared)
	return append(tokens, ";"), (byRowID || byPrimaryKey) && b.take(";")
}

// takeSQLiteClock consumes an expression for the current time.
func (b *triggerBody) takeSQLiteClock() bool {
	// The first case handles parentheses. The second consumes strftime and its
	// format. The third consumes the name of another time function if one comes
	// next, and otherwise expects a keyword. After the switch come the function's
	// remaining arguments.
	switch {
	case b.take("("):
		return b.takeSQLiteClock() && b.take(")")
	case b.takeWords("strftime ("):
		if !b.takeString() || !b.take(",") {
			return false
		}
	case !b.takeWords("datetime (") && !b.takeWords("date (") && !b.takeWords("unixepoch ("):
		return b.takeOneOf("current_timestamp", "current_date")
	}
	b.takeOneOf("'now'", "'NOW'") // optional
	if b.take(",") && !b.takeOneOf("'localtime'", "'utc'", "'subsec'") {
		return false
	}
	return b.take(")")
}
