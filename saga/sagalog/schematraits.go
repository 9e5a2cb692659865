package sagalog

import (
	"context"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/internal/sqlerr"
)

// schemaTraits describes the properties of the tables and of the database server on
// which the log's optimized writes depend. An administrator may have changed them.
type schemaTraits struct {
	// standard is true if the optimized statements are correct for these tables. On MySQL they require the primary keys
	// of Seata's script, which a partitioned table or a view does not have. On PostgreSQL they require ordinary column
	// types, and work neither with json nor with rules.
	standard bool
	// serializable is true if PostgreSQL's default isolation level is SERIALIZABLE. At that level concurrent writers
	// abort each other, so the dispatcher uses only one.
	serializable bool
}

func (s *SQL) readSchemaTraits(ctx context.Context) (schemaTraits, error) {
	switch s.dialect {
	case mysql:
		standard, err := s.hasStandardKeys(ctx)
		return schemaTraits{standard: standard}, err
	case postgresql:
		standard, err := s.hasStandardTypes(ctx)
		if sqlerr.Transient(err) { // If the catalog is restricted, ordinary transactions still work.
			return schemaTraits{}, err
		}
		level, err := s.queryStrings(ctx, "SELECT current_setting('default_transaction_isolation')")
		return schemaTraits{standard: standard, serializable: slices.Contains(level, "serializable")}, err
	}
	return schemaTraits{}, nil
}

// tableName replaces {p} in a table name with the configured prefix.
func (s *SQL) tableName(table string) string {
	return strings.Replace(table, "{p}", s.cfg.TablePrefix, 1)
}

// hasStandardKeys reports whether the MySQL tables have the primary keys that the statement templates assume.
func (s *SQL) hasStandardKeys(ctx context.Context) (bool, error) {
	for _, kind := range []changeKind{finishInstance, updateRow, deleteOwner} { // one kind of change for each table
		t := templates[kind]
		where, args := s.inCatalog(t.table)
		key, err := s.queryStrings(ctx, "SELECT LOWER(column_name) FROM information_schema.statistics WHERE index_name = 'PRIMARY' AND "+where+
			" ORDER BY seq_in_index", args...)
		if sqlerr.Transient(err) {
			return false, err
		}
		if !slices.Equal(key, t.key) { // This is also the case if a proxy has refused the query.
			return false, nil
		}
	}
	return true, nil
}

// hasStandardTypes reports whether all PostgreSQL columns that the store writes have
// ordinary types. Only these types work in the optimized statement (withQueries),
// which passes its rows as JSON.
func (s *SQL) hasStandardTypes(ctx context.Context) (bool, error) {
	for _, t := range templates {
		if !t.inserts() { // The INSERT templates cover every table.
			continue
		}
		unusual, err := s.queryStrings(ctx, "SELECT attname::text FROM pg_attribute WHERE attrelid = ?::text::regclass AND attnum > 0 AND NOT attisdropped "+
			"AND atttypid::regtype::text NOT IN ('character varying', 'character', 'text', 'bytea', 'boolean', "+
			"'timestamp without time zone', 'timestamp with time zone')", s.tableName(t.table))
		if err != nil {
			return false, err
		}
		if slices.ContainsFunc(unusual, func(column string) bool { return isWritten(t.table, column) }) {
			return false, nil
		}
		rules, err := s.queryStrings(ctx, "SELECT rulename::text FROM pg_rewrite WHERE ev_class = ?::text::regclass AND ev_type <> '1'", s.tableName(t.table))
		if err != nil || len(rules) > 0 {
			return false, err
		}
	}
	return true, nil
}

// isWritten reports whether any change sets a column of a table.
func isWritten(table, column string) bool {
	return slices.ContainsFunc(templates[:], func(t template) bool { return t.table == table && slices.Contains(t.columns, column) })
}
