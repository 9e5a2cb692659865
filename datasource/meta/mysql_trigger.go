package meta

import (
	"context"
	"fmt"
	"strings"

	"github.com/qiao-tx/qiao/datasource/schema"
)

// This file reads the triggers of a MySQL or MariaDB table, and decides whether they
// endanger a rollback. A trigger that changes other rows does, because AT has no
// images of those rows. It results in a hazard, which is a reason to refuse some
// statements on the table. Two kinds of trigger are less dangerous:
//   - A trigger that only "stamps" columns, that is, sets them to the current time.
//   - A row-local trigger (Trigger.Local), which reads and writes only the row that fired it.

// mysqlLanguage lists the words and functions that a row-local MySQL trigger may
// use, in addition to those that all databases share.
var mysqlLanguage = &language{
	quotes: "`", whitespaceSignificant: true, takeClock: (*triggerBody).takeMySQLClock,
	words: strings.Fields(`set signal sqlstate message_text mysql_errno from signed unsigned interval tinyint datetime`),
	calls: strings.Fields(`div mod xor regexp rlike binary ifnull isnull greatest least lcase ucase char_length left right
		lpad rpad reverse repeat locate instr substring_index soundex regexp_replace regexp_like md5 sha1 sha2 crc32 hex unhex
		ceiling sign pow power sqrt date year month day date_add date_sub datediff
		json_extract json_unquote json_valid json_length json_object json_array`),
}

// mysqlClockFunctions and mysqlClockKeywords are the functions and keywords that
// return the current time. For MySQL, the tokenizer includes the opening parenthesis
// in a function's token.
var (
	mysqlClockFunctions = strings.Fields(`now( sysdate( current_timestamp( localtimestamp( localtime( utc_timestamp( curdate(
		current_date( utc_date( unix_timestamp(`)
	mysqlClockKeywords = strings.Fields("current_timestamp localtimestamp localtime utc_timestamp current_date utc_date")
)

const mysqlTriggerQuery = `SELECT trigger_name, event_manipulation, action_timing, action_statement FROM information_schema.triggers
	WHERE event_object_schema = COALESCE(NULLIF(?, ''), DATABASE()) AND event_object_table = ?`

// readMySQLHazards reads the triggers of a table, and looks for hidden triggers and cascades. It adds the triggers to t,
// and returns the hazards.
func readMySQLHazards(ctx context.Context, conn noLimitQueryer, n tableName, t *schema.Table) ([]schema.Hazard, error) {
	rows, err := conn.Query(ctx, mysqlTriggerQuery, tableArgs(n)...)
	if err != nil {
		return nil, err
	}
	var triggers []trigger
	hasNonLocalDelete := false
	hasBeforeUpdate := false
	for _, row := range rows {
		r := catalogueRow{values: row}
		before := strings.EqualFold(r.text(2), "BEFORE")
		found := analyzeMySQLTrigger(t, r.text(0), strings.ToUpper(r.text(1)), before, r.text(3))
		if r.err != nil {
			return nil, r.err
		}
		if found.Delete && !found.Local {
			hasNonLocalDelete = true
		}
		if before && found.Update {
			hasBeforeUpdate = true
		}
		if !strings.HasPrefix(found.Name, "pt_osc_") {
			// Ignore the triggers of pt-online-schema-change. They copy every change, including the changes of a
			// rollback.
			triggers = append(triggers, found)
		}
	}

	hazards := triggerHazards(t, triggers)
	if hasBeforeUpdate {
		setNullHazards, err := oceanBaseSetNullHazards(ctx, conn, t)
		if err != nil {
			return nil, err
		}
		hazards = append(hazards, setNullHazards...)
	}

	g, err := readGrants(ctx, conn.Queryer, n.schema)
	if err != nil {
		return nil, err
	}
	if hasNonLocalDelete {
		// Skip the search for hidden triggers and cascades, which counts the tables
		// that a statement opens. This user can evidently see triggers. Hidden
		// cascades cannot be detected, because the tables that they open cannot be
		// distinguished from the tables that the DELETE trigger opens.
		return hazards, suspectHiddenKeys(ctx, conn.Queryer, g, n, t, true /* onDelete */, uniqueColumns(t))
	}
	unseen, err := detectHiddenEffects(ctx, conn.Queryer, g, n, t)
	return append(hazards, unseen...), err
}

// analyzeMySQLTrigger analyzes a trigger. text is empty on MariaDB if the user lacks the TRIGGER privilege.
func analyzeMySQLTrigger(t *schema.Table, name, event string, before bool, text string) trigger {
	trig := trigger{Trigger: schema.Trigger{
		Name: name, Insert: event == "INSERT", Update: event == "UPDATE", Delete: event == "DELETE", Hidden: text == "",
	}}
	text = oceanBaseTriggerHead.ReplaceAllString(text, "")
	b, reliable := tokenizeBody(mysqlLanguage, text) // reliable is false if the server might split the text differently
	trig.analyze(b, t, before)
	trig.Local = trig.Local && reliable && !trig.Hidden
	if stamps := mysqlStampedColumns(text); before && stamps != nil {
		trig.stamps = stamps
		trig.onlyStamps = true
	}
	return trig
}

// takeMySQLClock consumes an expression for the current time.
func (b *triggerBody) takeMySQLClock() bool {
	switch {
	case b.take("("):
		return b.takeMySQLClock() && b.take(")")
	case b.takeOneOf(mysqlClockFunctions...):
		if len(b.rest) > 0 && isNumber(b.rest[0]) { // the fractional-second precision
			b.rest = b.rest[1:]
		}
		return b.take(")")
	}
	return b.takeOneOf(mysqlClockKeywords...)
}

// mysqlStampedColumns returns the columns that a MySQL trigger sets to the current time. It returns nil if the trigger does
// anything else.
func mysqlStampedColumns(text string) (columns []string) {
	b, ok := tokenizeBody(mysqlLanguage, text)
	if !ok {
		return nil
	}
	inBlock := b.take("begin")
	for b.take("set") {
		for { // one SET statement may have several assignments
			column, ok := b.takeClockAssignment()
			if !ok {
				return nil
			}
			columns = append(columns, column)
			if !b.take(",") {
				break
			}
		}
		if !b.take(";") || !inBlock {
			break
		}
	}
	if inBlock && !b.take("end") {
		return nil
	}
	b.take(";") // optional
	if len(b.rest) > 0 {
		return nil
	}
	return columns
}

// noTransactionsHazard returns the hazard for a storage engine without transactions, such as MyISAM.
func noTransactionsHazard(engine string) schema.Hazard {
	return schema.Hazard{
		Insert: true, Update: true, Delete: true,
		Reason: fmt.Sprintf("the table's engine %s has no transactions", engine),
		Remedy: "convert the table to InnoDB, or change it outside global transactions",
	}
}
