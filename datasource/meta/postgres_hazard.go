package meta

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/datasource/schema"
)

// This file reads the triggers and rewrite rules of a PostgreSQL table, and decides
// whether they endanger a rollback. If they may change other rows, they do, because
// AT has no images of those rows. They then result in a hazard, which is a reason to
// refuse some statements on the table. Two kinds of trigger are less dangerous:
//   - A trigger that only "stamps" columns, that is, sets them to the current time.
//   - A row-local trigger (Trigger.Local), which reads and writes only the row that fired it. It
//     is recognized by an allowlist of words. AT tests its effect with a trial undo, in which
//     phase one tries out the rollback of a change.

// Bits of pg_trigger.tgtype.
const (
	triggerRow    = 1 << 0
	triggerBefore = 1 << 1
	triggerInsert = 1 << 2
	triggerDelete = 1 << 3
	triggerUpdate = 1 << 4
)

// postgresRuleHazards maps the event type of a rewrite rule (pg_rewrite.ev_type) to
// the statements that the rule makes unsafe. A rule on INSERT or on DELETE affects
// both, because each is undone by the other.
var postgresRuleHazards = map[string]schema.Hazard{
	"2": {Update: true},               // ON UPDATE
	"3": {Insert: true, Delete: true}, // ON INSERT
	"4": {Insert: true, Delete: true}, // ON DELETE
}

const postgresRuleQuery = `SELECT rulename::text, ev_type::text FROM pg_catalog.pg_rewrite
	WHERE ev_class = $1::text::oid AND ev_enabled <> 'D' ORDER BY 1`

// readPostgresHazards returns the hazards of a table's triggers and rewrite rules. It also adds the triggers to t.
func readPostgresHazards(ctx context.Context, conn Queryer, t *schema.Table) ([]schema.Hazard, error) {
	oid := postgresOID(t)
	triggers, err := readPostgresTriggers(ctx, conn, t)
	if err != nil {
		return nil, err
	}
	hazards := triggerHazards(t, triggers)
	rows, err := conn.Query(ctx, postgresRuleQuery, oid)
	if err != nil {
		return nil, err
	}
	for _, row := range rows {
		r := catalogueRow{values: row}
		h := postgresRuleHazards[r.text(1)]
		h.Rule = true
		h.Reason = fmt.Sprintf("the rule %s replaces or adds statements, whose changes are not in the images", r.text(0))
		h.Remedy = "do its work in the program, or change the table outside global transactions"
		hazards = append(hazards, h)
		if r.err != nil {
			return nil, r.err
		}
	}
	return hazards, nil
}

// postgresLanguage lists the words and functions that a row-local PL/pgSQL trigger
// may use, in addition to those that all databases share.
var postgresLanguage = &language{
	quotes: `"`, takeClock: (*triggerBody).takePostgresClock,
	words: strings.Fields(`[ ] : # ? @ e raise exception notice warning using errcode message detail hint constant record
		strict tg_op tg_name tg_when tg_level tg_table_name tg_table_schema tg_relname tg_argv pg_catalog public
		isnull notnull ilike similar to interval date timestamp timestamptz uuid json jsonb tsvector`),
	// These functions are not IMMUTABLE for all argument types, but they depend only on settings that all sessions
	// share.
	calls: strings.Fields(`return elsif assert from row array any all greatest least format to_tsvector unaccent
		array_to_string to_json to_jsonb jsonb_build_object json_build_object jsonb_to_tsvector quote_literal`),
}

// postgresTriggerQuery reads the triggers of a table and of its partitions. The third column is true if the trigger
// fires for all rows, whichever columns a statement assigns. The last two columns describe the functions that the
// trigger calls: the names of the IMMUTABLE functions, and whether it calls any other user-defined function.
//
// The query skips the triggers of pg_repack. They copy every change, including the changes of a rollback.
const postgresTriggerQuery = `SELECT t.tgname::text, t.tgtype::text, (t.tgenabled IN ('O', 'A') AND t.tgattr::text = '' AND EXISTS
		(SELECT 1 FROM pg_catalog.pg_trigger AS own WHERE own.tgrelid = $1::text::oid AND own.tgname = t.tgname AND own.tgfoid = t.tgfoid))::text,
	w.clause, l.lanname::text, p.prosrc, COALESCE(p.probin, '')::text, encode(t.tgargs, 'escape'), t.tgdeferrable::text, f.pure, f.other::text
	FROM pg_catalog.pg_trigger AS t JOIN pg_catalog.pg_proc AS p ON p.oid = t.tgfoid JOIN pg_catalog.pg_language AS l ON l.oid = p.prolang,
	LATERAL (SELECT CASE WHEN t.tgqual IS NULL THEN ''
		ELSE COALESCE(substring(pg_catalog.pg_get_triggerdef(t.oid) FROM ' FOR EACH ROW (WHEN .*) EXECUTE '), 'unknown') END::text AS clause) AS w,
	LATERAL (SELECT string_agg(name, ' ') FILTER (WHERE pure) AS pure, bool_or(other) AS other FROM
		(SELECT c.proname::text AS name, bool_and(c.provolatile = 'i') AS pure,
			bool_or(c.provolatile <> 'i' AND c.probin IS NULL AND c.pronamespace <> 'pg_catalog'::regnamespace) AS other
		FROM pg_catalog.pg_proc AS c WHERE c.proname = ANY (ARRAY(SELECT m[1]::name
			FROM regexp_matches(lower(p.prosrc || ' ' || w.clause), '([[:alnum:]_]+)[[:space:]]*[(]', 'g') AS m)) GROUP BY 1) AS called) AS f
	WHERE t.tgrelid = ANY (ARRAY(SELECT relid::oid FROM pg_catalog.pg_partition_tree($1::text::oid)) || $1::text::oid)
	AND NOT t.tgisinternal AND t.tgenabled <> 'D' AND p.probin IS DISTINCT FROM '$libdir/pg_repack' ORDER BY 1`

func readPostgresTriggers(ctx context.Context, conn Queryer, t *schema.Table) ([]trigger, error) {
	rows, err := conn.Query(ctx, postgresTriggerQuery, postgresOID(t))
	if err != nil {
		return nil, err
	}
	triggers := make([]trigger, len(rows))
	for i, row := range rows {
		r := catalogueRow{values: row}
		triggers[i] = analyzePostgresTrigger(t, &r)
		if r.err != nil {
			return nil, r.err
		}
	}
	return triggers, nil
}

// analyzePostgresTrigger analyzes a row of postgresTriggerQuery.
func analyzePostgresTrigger(t *schema.Table, r *catalogueRow) trigger {
	kind := r.number(1)
	when := r.text(3)
	languageName := r.text(4)
	source := r.text(5)
	args := r.text(7)
	library := r.text(6)
	deferrable := r.text(8) == "true"
	immutableFunctions := r.text(9)
	callsOtherFunctions := r.text(10) == "true"
	trig := trigger{Trigger: schema.Trigger{
		Name: r.text(0), Insert: kind&triggerInsert != 0, Update: kind&triggerUpdate != 0, Delete: kind&triggerDelete != 0,
	}}
	firesForAllRows := r.text(2) == "true" && (when == "" || testsRowChanged(when))
	// The trigger must be BEFORE and FOR EACH ROW, and have no events other than
	// INSERT and UPDATE.
	beforeEachWrittenRow := kind&^(triggerInsert|triggerUpdate) == triggerRow|triggerBefore
	always := firesForAllRows && beforeEachWrittenRow

	// Choose the text to analyze. The word "unknown" is not on the allowlist, so it makes the trigger non-local.
	text := "unknown"
	switch {
	case languageName == "plpgsql":
		text = source
	case languageName == "internal" && strings.HasPrefix(source, "tsvector_update_trigger_by"): // It assigns only the column in its first argument.
		column, _, _ := strings.Cut(args, `\000`)
		text = ""
		trig.Assigns = []string{column}
	case languageName == "internal" && source == "suppress_redundant_updates_trigger":
		text = ""
	}
	extendedLanguage := *postgresLanguage
	extendedLanguage.calls = slices.Concat(extendedLanguage.calls, strings.Fields(immutableFunctions))
	b, reliable := tokenizeBody(&extendedLanguage, text+"\n"+when)
	trig.analyze(b, t, always)
	// A deferred trigger does not count as row-local, because it runs at COMMIT, where a trial undo cannot test it.
	trig.Local = trig.Local && reliable && !deferrable && !callsOtherFunctions
	if stamps := triggerFunctionStamps(languageName, source, library, args); always && stamps != nil {
		trig.stamps = stamps
		trig.onlyStamps = true
	}
	return trig
}

// triggerFunctionStamps returns the columns that a trigger function sets to the current time, or nil if the function does anything
// else. It understands PL/pgSQL functions and moddatetime, which ships with PostgreSQL.
func triggerFunctionStamps(language, source, library, args string) []string {
	if language == "plpgsql" {
		return postgresStampedColumns(source)
	}
	isModdatetime := language == "c" && source == "moddatetime" && library == "$libdir/moddatetime"
	// Each argument ends with an escaped zero byte. The only argument of moddatetime is the column.
	column, terminated := strings.CutSuffix(args, `\000`)
	if isModdatetime && terminated && !strings.Contains(column, `\`) {
		return []string{column}
	}
	return nil
}
