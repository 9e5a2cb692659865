package meta

import (
	"context"
	"encoding/json"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/datasource/schema"
)

var (
	// settingCall matches any call of current_setting. literalSettingCall matches a call whose argument starts with a
	// string literal, and captures the literal. concatenatedSettingCall matches a call that appends to that literal.
	settingCall             = regexp.MustCompile(`(?i)\bcurrent_setting"?\s*\(`)
	literalSettingCall      = regexp.MustCompile(`(?i)\bcurrent_setting"?\s*\(\s*'+([^']+)'`)
	concatenatedSettingCall = regexp.MustCompile(`(?i)\bcurrent_setting"?\s*\(\s*'[^']*'\s*\|\|`)
	// namePart matches a string literal from which a function might build the name of a setting.
	namePart = regexp.MustCompile(`'([A-Za-z_][\w.]*)%?s?'`)
	// identifier and quotedIdentifier match names. Their last group captures the dot that follows a qualifier. They are
	// separate expressions because quotes in comments and literals may be unpaired.
	identifier       = regexp.MustCompile(`([\pL_][\pL\d_$]*)"?(\.?)`)
	quotedIdentifier = regexp.MustCompile(`"((?:[^"\n]|"")+)"(\.?)`)
)

// computesSetting reports whether code calls current_setting with an argument that does not start with a string
// literal.
func computesSetting(code string) bool {
	return len(literalSettingCall.FindAllString(code, -1)) < len(settingCall.FindAllString(code, -1))
}

// Queries for the code that runs when a table's rows change.
const (
	postgresPolicyCode = `SELECT concat_ws(' ', pg_get_expr(polqual, polrelid), pg_get_expr(polwithcheck, polrelid))
		FROM pg_catalog.pg_policy WHERE polrelid = $1::text::oid`
	postgresTriggerCode = `SELECT pg_get_triggerdef(oid) FROM pg_catalog.pg_trigger WHERE NOT tgisinternal AND tgenabled <> 'D'
		AND tgrelid = ANY (ARRAY(SELECT relid::oid FROM pg_catalog.pg_partition_tree($1::text::oid)) || $1::text::oid)`
	// postgresNamedCode reads the definitions of the functions, views and policies to which a list of names may refer.
	// It searches only the named schemas and the search path, so it does not lock tables in other tenants' schemas.
	postgresNamedCode = `WITH names AS (SELECT json_array_elements_text($1::text::json)::name AS name),
		schemas AS (SELECT oid FROM pg_catalog.pg_namespace
			WHERE nspname <> 'pg_catalog' AND (nspname IN (TABLE names) OR nspname = ANY (current_schemas(false)))),
		relations AS (SELECT oid, relkind FROM pg_catalog.pg_class WHERE relname IN (TABLE names) AND relnamespace IN (TABLE schemas))
		SELECT pg_get_functiondef(oid) FROM pg_catalog.pg_proc
			WHERE prokind = 'f' AND proname IN (TABLE names) AND pronamespace IN (TABLE schemas)
		UNION ALL SELECT pg_get_viewdef(oid) FROM relations WHERE relkind = 'v'
		UNION ALL SELECT concat_ws(' ', pg_get_expr(polqual, polrelid), pg_get_expr(polwithcheck, polrelid))
			FROM pg_catalog.pg_policy WHERE polrelid IN (SELECT oid FROM relations)`
)

// readPostgresSettings finds the session settings that the table's policies and triggers read, and stores them in
// t.Settings. PostgreSQL cannot list the custom settings of a session, so their names have to be extracted from the
// code.
func readPostgresSettings(ctx context.Context, conn Queryer, t *schema.Table) error {
	var names []string
	if t.Policies {
		code, used, err := reachableCode(ctx, conn, postgresPolicyCode, t)
		if err != nil {
			return err
		}
		names = settingNames(code)
		if used[t.Name] {
			// A policy that reads its own table may forbid the statement that undoes
			// a change, because of that change itself. Mark the changes as one-way,
			// which means that their undo may be forbidden.
			t.OneWayUpdates = true
			t.OneWayRows = true
		}
	}
	if len(t.Triggers) > 0 {
		code, _, err := reachableCode(ctx, conn, postgresTriggerCode, t)
		if err != nil {
			return err
		}
		names = append(names, settingNames(code)...)
	}
	if len(names) == 0 {
		return nil
	}
	// Leave out settings that cannot be changed at all, or not in the middle of a
	// transaction. A name that pg_settings does not list is kept if it looks like a
	// custom setting, such as app.tenant, or if it is "role".
	rows, err := conn.Query(ctx, `SELECT DISTINCT name FROM json_array_elements_text($1::text::json) AS n (name)
		WHERE COALESCE((SELECT s.context = 'user' AND s.name !~ '^transaction_' FROM pg_catalog.pg_settings AS s WHERE lower(s.name) = n.name),
			name ~ '[.].*[^.]$' OR name = 'role') ORDER BY 1`, jsonList(names))
	for _, row := range rows {
		t.Settings = append(t.Settings, (&catalogueRow{values: row}).text(0))
	}
	return err
}

// reachableCode runs query to get some SQL definitions. It returns them together with the definitions of all objects
// that they mention, recursively. It follows names, because PostgreSQL records no dependencies for function bodies.
//
// used has an entry for each name found. The entry is false if the name appears only as a qualifier, like t in t.id.
func reachableCode(ctx context.Context, conn Queryer, query string, t *schema.Table) (code string, used map[string]bool, err error) {
	used = map[string]bool{}
	texts := map[string]bool{}
	arg := postgresOID(t)
	for {
		rows, err := conn.Query(ctx, query, arg)
		if err != nil {
			return "", nil, err
		}
		namesBefore := len(used)
		for _, row := range rows {
			text := (&catalogueRow{values: row}).text(0)
			texts[text] = true
			unquoted := identifier.FindAllStringSubmatch(strings.ToLower(text), -1)
			quoted := quotedIdentifier.FindAllStringSubmatch(text, -1)
			for _, match := range slices.Concat(unquoted, quoted) {
				name := strings.ReplaceAll(match[1], `""`, `"`)
				isQualifier := match[2] != ""
				used[name] = used[name] || !isQualifier
			}
		}
		if len(used) == namesBefore {
			return strings.Join(slices.Sorted(maps.Keys(texts)), "\n"), used, nil
		}
		// New names have appeared, so read the definitions of all names in the next round.
		query = postgresNamedCode
		arg = jsonList(slices.Collect(maps.Keys(used)))
	}
}

// settingNames returns the names of the settings that code may read, possibly with false positives. If the code
// computes a name, the result includes each literal that looks like a setting name, either alone or appended to a
// prefix such as 'app.'.
func settingNames(code string) (names []string) {
	code = strings.ToLower(code)
	for _, m := range literalSettingCall.FindAllStringSubmatch(code, -1) {
		names = append(names, m[1])
	}
	if !computesSetting(code) && !concatenatedSettingCall.MatchString(code) {
		return names
	}
	parts := namePart.FindAllStringSubmatch(code, -1)
	for _, first := range parts {
		if strings.HasSuffix(first[1], ".") {
			for _, second := range parts {
				names = append(names, first[1]+second[1])
			}
		} else if strings.Contains(first[1], ".") {
			names = append(names, first[1])
		}
	}
	return names
}

func jsonList(texts []string) string {
	list, _ := json.Marshal(texts) // strings always encode
	return string(list)
}
