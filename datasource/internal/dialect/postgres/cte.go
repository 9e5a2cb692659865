package postgres

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

const (
	// mainQuery names the application's statement within the WITH clause.
	mainQuery = `"qiao:statement"`
	// reportColumns is the number of columns in writingQuery.reportList.
	reportColumns = 6
)

// CTE rewrites a statement so that it also returns its images: each changed row as
// it was before and after the change. AT uses it for statements whose rows no query
// can find beforehand, such as a MERGE or a WITH clause that writes. tables has one
// entry for each query of the statement that writes.
//
// CTE moves the statement into a WITH clause, whose RETURNING columns give the new
// version of each row. The outer query still sees the snapshot from before the
// statement, so it can read the old version of each updated row. The old version's
// xmax identifies the transaction that replaced it, which shows whether it is the
// right before image. A single UPDATE becomes roughly:
//
//	WITH "qiao:statement" AS (UPDATE stock SET … RETURNING <added columns>)
//	SELECT m.*, <report> FROM "qiao:statement" AS m LEFT JOIN LATERAL (<old version>) AS b ON true
//
// The report is six trailing columns that describe the change; see reportList. The
// main query, which is the last one, gives the application its rows. Each other
// query that writes adds its reports with UNION ALL.
func (*Dialect) CTE(statement *sqlparse.Wrapped, tables []*schema.Table) dialect.CTE {
	var with []string // the queries of the new WITH clause
	// selects holds the operands of the outer UNION. The first returns the main query's rows, with an empty report
	// unless that query writes.
	selects := []string{"SELECT m.*, '', NULL, NULL, NULL, NULL, NULL FROM " + mainQuery + " AS m"}
	extraColumns := reportColumns
	number := 0      // counts the queries that write, and so is an index into tables
	mainNumber := -1 // the number of the main query, if it writes
	for i, q := range statement.Queries {
		isMain := i == len(statement.Queries)-1
		if q.Changes == nil {
			if isMain {
				q.Text = mainQuery + " AS (" + q.Text + ")"
			}
			with = append(with, q.Text)
			continue
		}

		w := writingQuery{q, tables[number]}
		name := mainQuery
		if !isMain {
			name = fmt.Sprintf(`"qiao:%d"`, number)
		}
		added := w.addedColumns()
		report := w.reportList(number) + " FROM " + name + " AS m" + w.joinOldVersion()
		with = append(with, name+" AS ("+q.Changes[0].Head+strings.Join(added, ", ")+")")
		if isMain {
			extraColumns += len(added)
			mainNumber = number
			selects[0] = "SELECT m.*, " + report
			break
		}

		if q.Changes[0].Returns {
			// Other queries may read this query by its original name. They must not see the added columns.
			with = append(with, q.Name+" AS (SELECT "+strings.Join(w.resultNames(), ", ")+" FROM "+name+")")
		}
		// p fills the main query's columns with NULLs, because all operands of the UNION need the same columns.
		selects = append(selects, "SELECT p.*, "+report+" LEFT JOIN (SELECT * FROM "+mainQuery+" WHERE false) AS p ON true")
		number++
	}

	text := "WITH "
	if statement.Recursive {
		text += "RECURSIVE "
	}
	return dialect.CTE{
		SQL: text + strings.Join(with, ", ") + " " + strings.Join(selects, " UNION ALL "), Extra: extraColumns,
		Decode: func(values []any) (dialect.ChangedRow, error) {
			return decodeReport(tables, mainNumber, values[extraColumns-reportColumns:])
		},
	}
}

// decodeReport converts the columns of writingQuery.reportList. mainNumber is the number of the query whose rows the
// application sees, or -1.
func decodeReport(tables []*schema.Table, mainNumber int, report []any) (dialect.ChangedRow, error) {
	number, err := strconv.Atoi(dialect.Text(report[0]))
	if err != nil { // The row comes from a main query that only reads.
		return dialect.ChangedRow{Visible: true}, nil
	}
	table := tables[number]
	changed := dialect.ChangedRow{Visible: number == mainNumber, Table: number, OID: dialect.Text(report[2])}
	row, err := image.FromJSON(table, image.Columns(table), dialect.Text(report[3]))
	if err != nil {
		return changed, err
	}
	switch action := dialect.Text(report[1]); {
	case action == "INSERT":
		changed.Kind = sqlparse.Insert
		changed.After = row
	case action == "DELETE":
		changed.Kind = sqlparse.Delete
		changed.Before = row
	case dialect.Text(report[5]) != "yes": // the old version is not the version that this statement replaced
		changed.After = row
		err = fmt.Errorf("table %s: %w", table.Name, errWrongOldVersion)
	default:
		changed.Kind = sqlparse.Update
		changed.After = row
		changed.Before, err = image.FromJSON(table, image.Columns(table), dialect.Text(report[4]))
	}
	return changed, err
}

// writingQuery is one query of the statement that changes the rows of a table.
type writingQuery struct {
	sqlparse.Query
	table *schema.Table
}

// addedColumns returns the result columns that AT adds to the query.
func (w writingQuery) addedColumns() []string {
	qualifier := schema.PostgreSQL.Quote(w.Changes[0].Qualifier())
	var action string // an SQL expression for the kind of change to a row
	switch w.Changes[0].Kind {
	case sqlparse.Insert:
		action = "'INSERT'"
	case sqlparse.Update:
		action = "'UPDATE'"
	case sqlparse.Delete:
		action = "'DELETE'"
	}
	switch {
	case w.Merges:
		action = "merge_action()"
	case w.Changes[0].Conflict == sqlparse.Change && !w.table.Partitioned:
		// The statement is an upsert, and a row that it has inserted has xmax 0. For
		// a partitioned table, the caller distinguishes inserts from updates
		// instead.
		action = "CASE WHEN CAST(" + qualifier + ".xmax AS text) = '0' THEN 'INSERT' ELSE 'UPDATE' END"
	}
	xmin := "CAST(" + qualifier + ".xmin AS text)"
	if w.table.Partitioned { // a row that is inserted into a partition has no xmin yet
		xmin = "CASE WHEN " + action + " = 'UPDATE' THEN " + xmin + " END"
	}
	added := []string{
		image.SelectJSON(w.Changes[0].Qualifier(), image.Columns(w.table)) + ` AS "qiao:image"`,
		tableOID(w.table, qualifier) + ` AS "qiao:tableoid"`,
		xmin + ` AS "qiao:xmin"`,
		"CAST(" + action + ` AS text) AS "qiao:action"`,
	}
	for i, name := range w.table.PrimaryKey {
		added = append(added, fmt.Sprintf(`%s.%s AS "qiao:key%d"`, qualifier, schema.PostgreSQL.Quote(name), i))
	}
	return added
}

// resultNames returns the names of the query's own RETURNING columns, which the statement's other queries may read.
func (w writingQuery) resultNames() (names []string) {
	for _, name := range w.Results {
		if name != "*" {
			names = append(names, schema.PostgreSQL.Quote(name))
			continue
		}
		for _, column := range w.table.Columns {
			names = append(names, schema.PostgreSQL.Quote(column.Name))
		}
	}
	return names
}

// reportList returns the select list that describes each changed row. Its six columns are:
//
//   - the number of the query
//   - the action: INSERT, UPDATE or DELETE
//   - the OID of the row's table
//   - the row that the query returned
//   - the row's old version
//   - 'yes' if that old version is the one that this statement replaced
//
// If several transactions have locked the old version, its xmax is a multixact that lists them all, so the last column
// checks the members too. It does so only for numbers that can be multixacts, because the server raises an error for others.
func (w writingQuery) reportList(number int) string {
	return fmt.Sprintf(`CAST('%d' AS text), m."qiao:action", m."qiao:tableoid", m."qiao:image", b.was,
		CASE WHEN b.ended = m."qiao:xmin" THEN 'yes' WHEN b.ended IS NULL OR b.ended = '0' THEN 'no'
			WHEN pg_catalog.mxid_age(CAST(b.ended AS xid)) NOT BETWEEN 1 AND
				(SELECT pg_catalog.mxid_age(datminmxid) FROM pg_catalog.pg_database WHERE datname = pg_catalog.current_database()) THEN 'no'
			WHEN EXISTS (SELECT 1 FROM pg_catalog.pg_get_multixact_members(CAST(b.ended AS xid)) AS x WHERE x.mode IN ('upd', 'nokeyupd') AND CAST(x.xid AS text) = m."qiao:xmin") THEN 'yes' ELSE 'no' END`, number)
}

// joinOldVersion returns the join that reads each updated row as it was before the statement. OFFSET 0 keeps the query planner
// from reading the old row before the row is changed.
func (w writingQuery) joinOldVersion() string {
	conditions := []string{`m."qiao:action" = 'UPDATE'`}
	for i, name := range w.table.PrimaryKey {
		conditions = append(conditions, fmt.Sprintf(`o.%s = m."qiao:key%d"`, schema.PostgreSQL.Quote(name), i))
	}
	return ` LEFT JOIN LATERAL (SELECT ` + image.SelectJSON("o", image.Columns(w.table)) + ` AS was, CAST(o.xmax AS text) AS ended FROM ` + w.table.Quoted(schema.PostgreSQL) +
		` AS o WHERE ` + strings.Join(conditions, " AND ") + ` OFFSET 0) AS b ON true`
}
