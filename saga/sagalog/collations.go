package sagalog

import (
	"context"
	"strings"

	"github.com/qiao-tx/qiao/internal/sqlerr"
)

// tableAliases has the aliases that the queries give to the tables.
var tableAliases = map[string]string{"d": "{p}state_machine_def", "i": instanceTable, "r": rowTable, "o": ownerTable, "n": "qiao_saga_node"}

// readCollations fills s.collations. MySQL refuses to compare columns with different collations, which occur if Qiao's
// tables were added to an existing log of Seata's.
func (s *SQL) readCollations(ctx context.Context) error {
	if s.dialect != mysql {
		return nil
	}
	s.collations = map[string]string{}
	for alias, table := range tableAliases {
		where, args := s.inCatalog(table)
		query := "SELECT column_name, collation_name FROM information_schema.columns WHERE " + where
		err := s.forEachRow(ctx, query, args, func(r *record) error {
			s.collations[alias+"."+strings.ToLower(r.text("column_name"))] = r.text("collation_name")
			return nil
		})
		if sqlerr.Transient(err) { // A proxy may refuse the query.
			return err
		}
	}
	return nil
}

// inCatalog returns the condition that selects a table in MySQL's information_schema.
func (s *SQL) inCatalog(table string) (where string, args []any) {
	if schema, name, ok := strings.Cut(s.tableName(table), "."); ok {
		return "table_schema = ? AND table_name = ?", []any{schema, name}
	}
	return "table_schema = DATABASE() AND table_name = ?", []any{s.tableName(table)}
}

// equal returns the condition that joins two columns, such as "i.id" and "o.machine_inst_id". It can use the first one's index.
func (s *SQL) equal(indexed, other string) string {
	collation := s.collations[indexed]
	if collation == "" || collation == s.collations[other] {
		return indexed + " = " + other
	}
	charset, _, _ := strings.Cut(collation, "_")
	return indexed + " = CONVERT(" + other + " USING " + charset + ") COLLATE " + collation
}

// joinInstances joins the owner rows, o, to their instances, i.
func (s *SQL) joinInstances() string {
	return " JOIN {p}state_machine_inst i ON " + s.equal("i.id", "o.machine_inst_id")
}
