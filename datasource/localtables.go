package datasource

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/internal/sqlctx"
)

// tableSet holds the names of Config.LocalTables in lower case. These are the tables
// that no global transaction changes. Strict mode, which logs or refuses writes
// outside of global transactions, accepts such writes to them.
type tableSet map[string]bool

func (s tableSet) has(table string) bool { return s[strings.ToLower(table)] }

func parseLocalTables(dialect Dialect, list string) (tableSet, error) {
	tables := tableSet{}
	for entry := range strings.SplitSeq(list, ",") {
		if strings.TrimSpace(entry) == "" {
			continue
		}
		schema, table, err := sqlparse.TableName(dialect, entry)
		if err != nil {
			return nil, fmt.Errorf("datasource: LocalTables takes table names, separated by commas: %w", err)
		}
		if schema != "" {
			table = schema + "." + table
		}
		tables[strings.ToLower(table)] = true
	}
	return tables, nil
}

// CheckGlobalWrite logs or refuses a global transaction's write to one of
// Config.LocalTables. This check reveals a table that is listed by mistake, which
// would otherwise silently accept writes that have lost their transaction.
// Statements on Qiao's own tables (bookkeeping) are exempt. datasource/pgx calls
// this method too.
func (s *strictConnector) CheckGlobalWrite(ctx context.Context, query string) error {
	if len(s.localTables) == 0 || sqlctx.IsBookkeeping(ctx) || !sqlparse.Writes(s.dialect, query) {
		return nil
	}
	tables, _ := sqlparse.WrittenTables(s.dialect, query)
	i := slices.IndexFunc(tables, s.localTables.has)
	if i < 0 {
		return nil
	}
	return s.report(ctx, fmt.Errorf("a global transaction writes to the local table %s", tables[i]), sqlCallers(),
		"remove the table from LocalTables, or use the context of tm.Suspend if the write should survive a rollback")
}
