package meta

import (
	"cmp"
	"context"
	"regexp"
	"strings"

	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// mysqlFunctionsQuery returns the declared data access of a stored function, and its body, which is NULL if it is hidden.
const mysqlFunctionsQuery = `SELECT sql_data_access, routine_definition FROM information_schema.routines WHERE routine_type = 'FUNCTION'
		AND routine_schema = COALESCE(NULLIF(?, ''), DATABASE()) AND routine_name = ?`

// mysqlAllFunctionsQuery returns, for each stored function, its name, whether it is allowed to write, whether it is declared
// to write, and its body.
const mysqlAllFunctionsQuery = `SELECT routine_name, IF(sql_data_access IN ('MODIFIES SQL DATA', 'CONTAINS SQL'), 1, 0),
		IF(sql_data_access = 'MODIFIES SQL DATA', 1, 0), routine_definition
		FROM information_schema.routines WHERE routine_type = 'FUNCTION' AND routine_schema = DATABASE()`

// advancesSequence matches the start of a statement by which a function takes the next number from a table:
//
//	UPDATE seq SET id = LAST_INSERT_ID(id + 1)
//	UPDATE seq SET id = id + 1, or id + increment, or id + step
//	REPLACE INTO ticket (stub) VALUES ('a'); RETURN LAST_INSERT_ID()
var advancesSequence = regexp.MustCompile(`(?i)\b(UPDATE\s+\S+\s+SET\s+[^\s=]+\s*=\s*` +
	`(LAST_INSERT_ID\s*\(|[^\s+]+\s*\+\s*\W?(1|\w*incr\w*|\w*step)\W?\s*(;|WHERE\b))|REPLACE\s[^;]*;\s*RETURN\s+LAST_INSERT_ID\b)`)

// readMySQLFunction implements catalogue.readFunction.
//
// MySQL has no sequences, and does not enforce a function's declaration. So programs issue numbers with a function that is
// declared READS SQL DATA or NO SQL. AT accepts such a function if it makes no other writes, or if its body is hidden.
func readMySQLFunction(ctx context.Context, conn Queryer, call sqlparse.Call) (f Function, _ error) {
	rows, err := conn.Query(ctx, mysqlFunctionsQuery, call.Schema, call.Name)
	if err != nil || len(rows) == 0 {
		return f, err
	}
	r := firstRow(rows)
	access, body := r.text(0), r.text(1)
	writes := access == "MODIFIES SQL DATA"
	if writes || access == "CONTAINS SQL" {
		f.hidden = body == ""
		writes = f.addBody(schema.MySQL, body) || writes
	} else if body != "" && f.addIndirect(schema.MySQL, body) {
		writes, _ = sqlparse.Body(schema.MySQL, advancesSequence.ReplaceAllStringFunc(body, hideVerb))
	}
	if writes {
		f.Writer = call.Name
	}
	qualify(f.Calls, call.Schema)
	qualify(f.indirect, call.Schema)
	return f, r.err
}

// qualify gives a schema to the calls that have none. MySQL resolves the names in a routine or view in its own database.
func qualify(calls []sqlparse.Call, schemaName string) {
	for i := range calls {
		calls[i].Schema = cmp.Or(calls[i].Schema, schemaName)
	}
}

// hideVerb turns the first keyword of a statement into an ordinary name.
func hideVerb(statement string) string { return "_" + statement }

// readMySQLRelation implements catalogue.readRelation. The query of a view is empty for a user without SHOW VIEW.
func readMySQLRelation(ctx context.Context, conn Queryer, call sqlparse.Call) (f Function, _ error) {
	if system, _ := isMySQLSystemTable(ctx, conn, call.Schema, call.Name); system {
		return f, nil
	}
	rows, err := conn.Query(ctx, `SELECT view_definition FROM information_schema.views`+inTable, call.Schema, call.Name)
	if err != nil || len(rows) == 0 {
		return f, err
	}
	r := firstRow(rows)
	query := r.text(0)
	f.View = true
	f.hidden = query == "" || !f.addIndirect(schema.MySQL, query)
	qualify(f.indirect, call.Schema)
	if !f.hidden {
		f.hidden, err = callsUnlistedFunction(ctx, conn, query, f.indirect)
	}
	return f, cmp.Or(err, r.err)
}

// callsUnlistedFunction reports whether a view's query calls a stored function that the catalogue does not list, because
// only the view's definer may execute it. In that query, the server quotes the names of stored functions but not of
// built-in ones.
func callsUnlistedFunction(ctx context.Context, conn Queryer, query string, calls []sqlparse.Call) (bool, error) {
	for _, call := range calls {
		if call.Relation || !strings.Contains(query, schema.MySQL.Quote(call.Name)+"(") {
			continue
		}
		rows, err := conn.Query(ctx, mysqlFunctionsQuery, call.Schema, call.Name)
		if err != nil || len(rows) == 0 {
			return true, err
		}
	}
	return false, nil
}

// readAnyMySQLView implements catalogue.anyView.
func readAnyMySQLView(ctx context.Context, conn Queryer, n tableName) ([][]any, error) {
	return conn.Query(ctx, `SELECT view_definition, 'false' FROM information_schema.views`+inTable+noLimit, tableArgs(n)...)
}

// readMySQLView implements catalogue.view: it returns the defining query of an updatable view.
func readMySQLView(ctx context.Context, conn Queryer, n tableName) ([][]any, error) {
	return conn.Query(ctx, `SELECT view_definition FROM information_schema.views`+inTable+` AND is_updatable = 'YES'`, tableArgs(n)...)
}
