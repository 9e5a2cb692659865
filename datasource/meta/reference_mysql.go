package meta

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/go-sql-driver/mysql"

	"github.com/qiao-tx/qiao/datasource/schema"
)

// This file reads the foreign keys that reference a MySQL or MariaDB table. AT must
// know their rules, that is, their ON DELETE and ON UPDATE actions, because a rule
// such as CASCADE changes rows of the child table. If a key's rules cannot be read,
// the table gets a hazard, which makes AT refuse the statements that the key could
// affect.

// mysqlForeignKey is a foreign key together with its constraint name. Names are compared in hexadecimal, because
// MariaDB's catalogue ignores case and accents, and because the connection's character set may not be able to represent
// them.
type mysqlForeignKey struct {
	schema.Reference
	name string
	// hexID holds the key's schema, table and constraint name in hexadecimal.
	hexID [3]string
	// rulesKnown is set once the key's rules (its ON DELETE and ON UPDATE actions) have been read.
	rulesKnown bool
}

// SQL conditions that select the databases in which to look for child tables.
const (
	ownDatabase = "table_schema = DATABASE()"
	anyDatabase = "table_schema NOT IN ('information_schema', 'performance_schema', 'sys')"
)

// mysqlReferenceReads returns the first queries that readMySQLReferences will run, for prefetching.
func mysqlReferenceReads(n tableName, databases string) []request {
	return []request{{mysqlForeignKeyQuery(databases) + noLimit, tableArgs(n)}, {sql: showWarnings}, {mysqlAllRulesQuery, tableArgs(n)}}
}

// readMySQLReferences reads the foreign keys that reference a MySQL or MariaDB table from the given databases. MariaDB
// opens all tables of these databases for the query. The rules are read separately, because a join would make it open
// all tables a second time.
func readMySQLReferences(ctx context.Context, conn Queryer, n tableName, t *schema.Table, databases string) ([]schema.Reference, []schema.Hazard, error) {
	rows, _, err := mysqlScan(ctx, conn, mysqlForeignKeyQuery(databases), tableArgs(n)...)
	if err != nil {
		return nil, nil, err
	}
	keys, err := parseMySQLForeignKeys(rows)
	if err != nil {
		return nil, nil, err
	}
	if err := readMySQLRules(ctx, prefetching(conn), n, keys); err != nil {
		return nil, nil, err
	}
	references, hazards := toReferences(t, keys)
	return references, hazards, nil
}

// toReferences converts keys to the references of t. A key whose rules or child rows cannot be read becomes a hazard
// instead. It may change rows that a rollback would miss, and the rollback of an INSERT could delete other
// transactions' rows through it.
func toReferences(t *schema.Table, keys []mysqlForeignKey) (references []schema.Reference, hazards []schema.Hazard) {
	for _, key := range keys {
		if key.rulesKnown {
			references = append(references, key.Reference)
			continue
		}
		table := schema.MySQL.QuoteTable(key.Schema, key.Table)
		reason := fmt.Sprintf("the foreign key %s of table %s may change other rows, and its rules or rows cannot be read", key.name, table)
		remedy := fmt.Sprintf("GRANT SELECT ON %s to this user; if that name is shown incorrectly, connect with the character set utf8mb4; "+
			"if the table is being altered, try again", table)
		hazards = append(hazards, schema.Hazard{Insert: true, Delete: true, Reason: reason, Remedy: remedy})
		for _, column := range key.To {
			if c, _ := t.Column(column); c.Generated { // any assignment may change it
				column = "" // The hazard then applies to every UPDATE.
			}
			hazards = append(hazards, schema.Hazard{Update: true, Column: column, Reason: reason, Remedy: remedy})
		}
	}
	return references, hazards
}

func mysqlForeignKeyQuery(databases string) string {
	return `SELECT HEX(table_schema), HEX(table_name), HEX(constraint_name), constraint_name,
		IF(HEX(table_schema) = HEX(DATABASE()), '', table_schema), table_name, column_name, referenced_column_name
		FROM information_schema.key_column_usage WHERE referenced_table_schema = COALESCE(NULLIF(?, ''), DATABASE()) AND referenced_table_name = ?
		AND ` + databases + ` ORDER BY 1, 3, 2, ordinal_position`
}

// parseMySQLForeignKeys parses the result of mysqlForeignKeyQuery. The returned keys do not have their rules yet.
func parseMySQLForeignKeys(rows [][]any) (keys []mysqlForeignKey, _ error) {
	var last [3]string
	for _, row := range rows {
		r := catalogueRow{values: row}
		if id := [3]string{r.text(0), r.text(1), r.text(2)}; id != last {
			keys = append(keys, mysqlForeignKey{Reference: schema.Reference{Schema: r.text(4), Table: r.text(5)}, name: r.text(3), hexID: id})
			last = id
		}
		column := r.text(6)
		to := r.text(7)
		if r.err != nil {
			return nil, r.err
		}
		key := &keys[len(keys)-1]
		key.Columns = append(key.Columns, column)
		key.To = append(key.To, to)
	}
	return keys, nil
}

const showWarnings = "SHOW WARNINGS"

// mysqlScan runs a query of information_schema that opens many tables. If the session holds locks, MariaDB and MySQL
// 5.7 skip the tables that DDL has locked, and issue a warning. mysqlScan then retries the query briefly and merges the
// results. complete is true if every table was included in at least one result.
func mysqlScan(ctx context.Context, conn Queryer, query string, args ...any) (merged [][]any, complete bool, _ error) {
	const (
		tableSkipped = "1684" // the code of the warning
		attempts     = 5
	)
	seen := map[string]bool{}
	skips := map[string]int{} // how often each warning has appeared; a warning's text names the skipped table
	for attempt := 1; ; attempt++ {
		rows, err := noLimitQueryer{conn}.Query(ctx, query, args...)
		if err != nil {
			return nil, false, err
		}
		for i, row := range rows {
			id := digest(rows[i : i+1])
			if attempt == 1 || !seen[id] {
				merged = append(merged, row)
				seen[id] = true
			}
		}

		warnings, err := conn.Query(ctx, showWarnings)
		if err != nil && !isMySQLRefusal(err) {
			return nil, false, err
		}
		missing := false // whether all attempts so far have skipped the same table
		for _, warning := range warnings {
			if r := (catalogueRow{values: warning}); r.text(1) == tableSkipped {
				skips[r.text(2)]++
				missing = missing || skips[r.text(2)] >= attempt
			}
		}
		if !missing || attempt == attempts {
			return merged, !missing && err == nil, nil
		}
		select {
		case <-time.After(10 * time.Millisecond << attempt):
		case <-ctx.Done():
			return nil, false, ctx.Err()
		}
	}
}

// mysqlAllRulesQuery lists the rules of all foreign keys that reference a table. It
// deliberately returns nothing before MySQL 8.0 and on MariaDB, where it would open
// all tables. These servers skip the version comment, so their condition is "WHERE
// 0".
const mysqlAllRulesQuery = `SELECT HEX(constraint_schema), HEX(table_name), HEX(constraint_name), delete_rule, update_rule
	FROM information_schema.referential_constraints WHERE 0 /*!80000 + 1 */
	AND unique_constraint_schema = COALESCE(NULLIF(?, ''), DATABASE()) AND referenced_table_name = ?` + noLimit

// readMySQLRules fills in the ON DELETE and ON UPDATE actions of the keys. It tries three sources in turn:
// mysqlAllRulesQuery, a query for each key, and SHOW CREATE TABLE. The queries to one source are sent in one batch for
// all remaining keys.
func readMySQLRules(ctx context.Context, conn *prefetcher, n tableName, keys []mysqlForeignKey) error {
	rulesByID := map[[3]string]*catalogueRow{}
	// peek returns the result of the first source only if it has been prefetched.
	// Otherwise all keys go to the second source.
	for _, row := range conn.peek(request{mysqlAllRulesQuery, tableArgs(n)}) {
		r := &catalogueRow{values: row}
		rulesByID[[3]string{r.text(0), r.text(1), r.text(2)}] = r
	}
	var unlisted, hidden, withActions []*mysqlForeignKey
	for i := range keys {
		k := &keys[i]
		r := rulesByID[k.hexID]
		if r == nil {
			unlisted = append(unlisted, k)
			continue
		}
		k.OnDelete = parseAction(r.text(3))
		k.OnUpdate = parseAction(r.text(4))
		k.rulesKnown = r.err == nil
	}

	err := queryEachKey(ctx, conn, unlisted, (*mysqlForeignKey).rulesQuery, func(k *mysqlForeignKey, rows [][]any) {
		if len(rows) == 0 {
			// MariaDB shows the rules in information_schema only to users who may write to the whole database.
			hidden = append(hidden, k)
			return
		}
		r := firstRow(rows)
		k.OnDelete = parseAction(r.text(0))
		k.OnUpdate = parseAction(r.text(1))
		k.rulesKnown = r.err == nil
	})
	if err != nil {
		return err
	}

	err = queryEachKey(ctx, conn, hidden, (*mysqlForeignKey).definitionQuery, func(k *mysqlForeignKey, rows [][]any) {
		if !k.parseRules(firstRow(rows).text(1)) {
			return
		}
		k.rulesKnown = k.OnDelete == schema.NoAction && k.OnUpdate == schema.NoAction
		if !k.rulesKnown {
			withActions = append(withActions, k)
		}
	})
	if err != nil {
		return err
	}
	// Any privilege is enough to see the definition. A key with an action counts as known only if the user may also
	// read the child rows.
	return queryEachKey(ctx, conn, withActions, (*mysqlForeignKey).rowsQuery, func(k *mysqlForeignKey, _ [][]any) { k.rulesKnown = true })
}

// queryEachKey runs a query for each key, and passes the result to use. It skips keys whose table is hidden from the user.
func queryEachKey(ctx context.Context, conn *prefetcher, keys []*mysqlForeignKey, query func(*mysqlForeignKey) request, use func(*mysqlForeignKey, [][]any)) error {
	for _, k := range keys {
		conn.expect(query(k))
	}
	for _, k := range keys {
		rows, err := query(k).run(ctx, conn)
		if ignoreHiddenTable(err) != nil {
			return err
		}
		if err == nil {
			use(k, rows)
		}
	}
	return nil
}

func (k *mysqlForeignKey) rulesQuery() request {
	return request{`SELECT delete_rule, update_rule FROM information_schema.referential_constraints
		WHERE constraint_schema = COALESCE(NULLIF(?, ''), DATABASE()) AND table_name = ? AND HEX(constraint_name) = ?` + noLimit,
		[]any{k.Schema, k.Table, k.hexID[2]}}
}

func (k *mysqlForeignKey) definitionQuery() request {
	return request{sql: "SHOW CREATE TABLE " + schema.MySQL.QuoteTable(k.Schema, k.Table)}
}

func (k *mysqlForeignKey) rowsQuery() request {
	return request{sql: "SELECT * FROM " + schema.MySQL.QuoteTable(k.Schema, k.Table) + " LIMIT 0"}
}

// ignoreHiddenTable returns nil if err says that the user may not read a table, or that no table has that name. It returns
// other errors unchanged.
func ignoreHiddenTable(err error) error {
	const (
		databaseAccessDenied = 1044
		unknownDatabase      = 1049
		wrongTableName       = 1103
		tableAccessDenied    = 1142
		columnAccessDenied   = 1143
		noSuchTable          = 1146
	)
	var refusal *mysql.MySQLError
	if !errors.As(err, &refusal) {
		return err
	}
	switch refusal.Number {
	case databaseAccessDenied, unknownDatabase, wrongTableName, tableAccessDenied, columnAccessDenied, noSuchTable:
		return nil
	}
	return err
}

// parseRules extracts the key's rules from the output of SHOW CREATE TABLE, which has one line for each constraint.
func (k *mysqlForeignKey) parseRules(definition string) (found bool) {
	// The session's settings decide whether and how the name is quoted.
	names := []string{schema.MySQL.Quote(k.name), `"` + strings.ReplaceAll(k.name, `"`, `""`) + `"`, k.name}
	for line := range strings.Lines(definition) {
		if !slices.ContainsFunc(names, func(name string) bool { return strings.HasPrefix(line, "  CONSTRAINT "+name+" FOREIGN KEY (") }) {
			continue
		}
		rules := definedRules.FindStringSubmatch(line)
		if rules == nil || found {
			// Give up if the line cannot be parsed, or if two keys have names that look the same in this character set.
			return false
		}
		k.OnDelete = parseAction(rules[1])
		k.OnUpdate = parseAction(rules[2])
		found = true
	}
	return found
}

// definedRules matches the actions at the end of a foreign key's line in SHOW CREATE TABLE.
var definedRules = regexp.MustCompile(`\)(?: ON DELETE (CASCADE|SET NULL|RESTRICT|NO ACTION))?(?: ON UPDATE (CASCADE|SET NULL|RESTRICT|NO ACTION))?,?\n$`)
