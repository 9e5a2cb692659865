package meta

import "context"

// mysqlFunctionsQuery lists the stored functions with a given name that may change
// rows. Its columns are the fields of Function: whether the function is declared to
// write, whether its body is hidden and it is not DETERMINISTIC, its body, and
// whether its body is hidden but it is DETERMINISTIC.
const mysqlFunctionsQuery = `SELECT IF(sql_data_access = 'MODIFIES SQL DATA', 1, 0), IF(routine_definition IS NULL AND is_deterministic = 'NO', 1, 0), routine_definition,
		IF(routine_definition IS NULL AND is_deterministic = 'YES', 1, 0)
		FROM information_schema.routines WHERE routine_type = 'FUNCTION' AND sql_data_access IN ('MODIFIES SQL DATA', 'CONTAINS SQL')
		AND routine_schema = COALESCE(NULLIF(?, ''), DATABASE()) AND routine_name = ?`

const (
	// mysqlAllFunctionsQuery returns, for each stored function, its name, whether it
	// is allowed to write, whether it is declared to write, and its body.
	mysqlAllFunctionsQuery = `SELECT routine_name, IF(sql_data_access IN ('MODIFIES SQL DATA', 'CONTAINS SQL'), 1, 0),
		IF(sql_data_access = 'MODIFIES SQL DATA', 1, 0), routine_definition
		FROM information_schema.routines WHERE routine_type = 'FUNCTION' AND routine_schema = DATABASE()`
	// mysqlCallersQuery lists only views, because defaults and constraints cannot call stored functions in MySQL.
	mysqlCallersQuery = `SELECT table_name, CONCAT('view ', table_name), view_definition FROM information_schema.views
		WHERE table_schema = DATABASE() ORDER BY 1`
)

// readMySQLView implements catalogue.view: it returns the defining query of an updatable view.
func readMySQLView(ctx context.Context, conn Queryer, n tableName) ([][]any, error) {
	return conn.Query(ctx, `SELECT view_definition FROM information_schema.views`+inTable+` AND is_updatable = 'YES'`, tableArgs(n)...)
}
