package meta

import (
	"context"
	"errors"

	"github.com/go-sql-driver/mysql"

	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/internal/sqlerr"
)

// mysqlRightsQuery returns the user's name, the columns that the user may not insert, the ON UPDATE columns that the
// user may not update, and the name of one column for the trial queries.
const mysqlRightsQuery = `SELECT CURRENT_USER(), COALESCE(GROUP_CONCAT(IF(privileges LIKE '%insert%' OR extra LIKE '% GENERATED%', NULL, column_name)), ''),
	COALESCE(GROUP_CONCAT(IF(privileges LIKE '%update%' OR extra NOT LIKE '%on update%', NULL, column_name)), ''), MIN(column_name)
	FROM information_schema.columns` + inTable

// mysqlRightsHazards implements [Rights] for MySQL and MariaDB. It returns a hazard
// (a reason to refuse a kind of statement) for each privilege that a rollback would
// need and that the user lacks. For example, undoing a DELETE needs the INSERT
// privilege, and undoing an INSERT needs the DELETE privilege.
func mysqlRightsHazards(ctx context.Context, conn Queryer, n tableName) (hazards []schema.Hazard, err error) {
	rows, err := conn.Query(ctx, mysqlRightsQuery, tableArgs(n)...)
	if err != nil {
		return nil, err
	}
	r := catalogueRow{values: rows[0]}
	user := r.text(0)
	table := schema.MySQL.QuoteTable(n.schema, n.table)
	notInsertable := r.text(1)
	notUpdatable := r.text(2)
	selectTrial, deleteTrial := rightsTrials(n, r.text(3))
	if r.err != nil {
		return nil, r.err
	}
	if notInsertable != "" {
		hazards = append(hazards, missingRightHazard(user, "INSERT ("+notInsertable+")", table, afterDelete, schema.Hazard{Delete: true}))
	}
	if notUpdatable != "" {
		hazards = append(hazards, missingRightHazard(user, "UPDATE ("+notUpdatable+")", table, afterUpdate, schema.Hazard{Update: true}))
	}

	if _, err := deleteTrial.run(ctx, conn); err != nil {
		if !isDenial(err) {
			return nil, err
		}
		h := missingRightHazard(user, "DELETE", table, afterInsert, schema.Hazard{Insert: true})
		h.Reason += " (" + err.Error() + ")"
		hazards = append(hazards, h)
	}
	if _, err := selectTrial.run(ctx, conn); err != nil {
		if !isDenial(err) {
			return nil, err
		}
		h := missingRightHazard(user, "SELECT", table, afterDelete, schema.Hazard{Delete: true})
		h.Reason += " (" + err.Error() + ")"
		hazards = append(hazards, h)
	}
	return hazards, nil
}

// rightsTrials returns queries that fail if the user lacks the SELECT or DELETE privilege. They are needed because the
// catalogue shows neither the DELETE privilege nor columns on which the user has no privilege at all. Their WHERE and
// LIMIT clauses are there to satisfy sql_safe_updates.
func rightsTrials(n tableName, column string) (selectTrial, deleteTrial request) {
	from := " FROM " + schema.MySQL.QuoteTable(n.schema, n.table) + " WHERE " + schema.MySQL.Quote(column) + " IS NULL LIMIT 1"
	return request{sql: "EXPLAIN SELECT *" + from}, request{sql: "EXPLAIN DELETE" + from}
}

// expectRights announces the trial queries of mysqlRightsHazards to conn, so that
// they can share a round trip with other queries. The trial queries need a column
// name, so this works only if the result of mysqlRightsQuery has already been
// fetched.
func expectRights(conn *prefetcher, n tableName) {
	if rows := conn.peek(request{mysqlRightsQuery, tableArgs(n)}); rows != nil && !n.readOnly {
		conn.expect(rightsTrials(n, firstRow(rows).text(3)))
	}
}

// isDenial reports whether the server has rejected a query with a syntax or access error. Other errors, such as a
// cancelled context or a broken connection, say nothing about the user's privileges.
func isDenial(err error) bool {
	const syntaxOrAccess = "42000"
	var e *mysql.MySQLError
	return errors.As(err, &e) && string(e.SQLState[:]) == syntaxOrAccess && !sqlerr.Transient(err)
}
