package meta

import (
	"context"

	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

const (
	mysqlFunctionVersions = `SELECT CONCAT_WS(' ', HEX(sql_data_access), HEX(is_deterministic), HEX(routine_definition)), IF(routine_definition IS NULL, 1, 0), 0
		FROM information_schema.routines WHERE routine_type = 'FUNCTION'
		AND routine_schema = COALESCE(NULLIF(?, ''), DATABASE()) AND routine_name = ?`
	// mysqlRoutinesVersion stands in for a hidden body, which may call any routine. The catalogue has times in whole
	// seconds, so the result is unique while a further change could get the same time.
	mysqlRoutinesVersion = `SELECT COUNT(*), CONCAT(UNIX_TIMESTAMP(MAX(last_altered))),
		IF(ABS(TIMESTAMPDIFF(SECOND, MAX(last_altered), NOW())) < 2, UUID(), '')
		FROM information_schema.routines WHERE routine_schema = COALESCE(NULLIF(?, ''), DATABASE())`
	postgresFunctionVersions = `SELECT p.oid::text || ' ' || p.xmin::text || ' ' || p.ctid::text, 0,
		(p.xmax::text <> '0' AND current_setting('transaction_isolation') IN ('repeatable read', 'serializable'))::int` +
		postgresOwnFunctions + ` AND p.proname = $2
		AND p.pronamespace IN (SELECT oid FROM pg_catalog.pg_namespace WHERE $1::text IN ('', nspname::text))`
)

// FunctionVersion identifies the definitions of the stored functions with one name.
type FunctionVersion struct {
	// Digest changes when a function is replaced. It is "" if no stored function has the name.
	Digest string
	// Outdated is set if the transaction's snapshot may hide a newer definition, which the server would run.
	Outdated bool
}

// FunctionVersionOf reads the version of the stored functions to which a call may refer.
func FunctionVersionOf(ctx context.Context, conn Queryer, d schema.Dialect, call sqlparse.Call) (v FunctionVersion, _ error) {
	query := catalogues[d].versionsQuery
	if query == "" {
		return v, nil
	}
	rows, err := conn.Query(ctx, query, call.Schema, call.Name)
	if err != nil || len(rows) == 0 {
		return v, err
	}
	v.Digest = digest(rows)
	for _, row := range rows {
		r := catalogueRow{values: row}
		v.Outdated = v.Outdated || r.number(2) == 1
	}
	if hidden := firstRow(rows).number(1) == 1; hidden {
		rows, err = conn.Query(ctx, mysqlRoutinesVersion, call.Schema)
		v.Digest += digest(rows)
	}
	return v, err
}
