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
	// reportColumns counts the columns of writer.report.
	reportColumns = 6
)

// CTE moves the statement into a WITH clause. The query around it sees the snapshot from before the statement, and so
// the old version of each row, whose xmax names the transaction that has replaced it.
func (*Dialect) CTE(statement *sqlparse.Wrapped, tables []*schema.Table) dialect.CTE {
	var with []string
	selects := []string{"SELECT m.*, '', NULL, NULL, NULL, NULL, NULL FROM " + mainQuery + " AS m"}
	extra, number, visible := reportColumns, 0, -1
	for i, q := range statement.Queries {
		main := i == len(statement.Queries)-1
		if q.Changes == nil {
			if main {
				q.Text = mainQuery + " AS (" + q.Text + ")"
			}
			with = append(with, q.Text)
			continue
		}
		w, name := writer{q, tables[number]}, mainQuery
		if !main {
			name = fmt.Sprintf(`"qiao:%d"`, number)
		}
		added, report := w.added(), w.report(number)+" FROM "+name+" AS m"+w.joinOld()
		with = append(with, name+" AS ("+q.Changes[0].Head+strings.Join(added, ", ")+")")
		if main {
			extra, visible, selects[0] = extra+len(added), number, "SELECT m.*, "+report
			break
		}
		if q.Changes[0].Returns {
			with = append(with, q.Name+" AS (SELECT "+strings.Join(w.results(), ", ")+" FROM "+name+")")
		}
		selects = append(selects, "SELECT p.*, "+report+" LEFT JOIN (SELECT * FROM "+mainQuery+" WHERE false) AS p ON true")
		number++
	}
	text := "WITH "
	if statement.Recursive {
		text += "RECURSIVE "
	}
	return dialect.CTE{
		SQL: text + strings.Join(with, ", ") + " " + strings.Join(selects, " UNION ALL "), Extra: extra,
		Decode: func(values []any) (dialect.ChangedRow, error) {
			return decodeReport(tables, visible, values[extra-reportColumns:])
		},
	}
}

func decodeReport(tables []*schema.Table, visible int, report []any) (dialect.ChangedRow, error) {
	number, err := strconv.Atoi(dialect.Text(report[0]))
	if err != nil { // a row of a main query that only reads
		return dialect.ChangedRow{Visible: true}, nil
	}
	table := tables[number]
	changed := dialect.ChangedRow{Visible: number == visible, Table: number, OID: dialect.Text(report[2])}
	row, err := image.FromJSON(table, image.Columns(table), dialect.Text(report[3]))
	switch action := dialect.Text(report[1]); {
	case err != nil:
	case action == "INSERT":
		changed.Kind, changed.After = sqlparse.Insert, row
	case action == "DELETE":
		changed.Kind, changed.Before = sqlparse.Delete, row
	case dialect.Text(report[5]) != "yes":
		err = fmt.Errorf("table %s: %w", table.Name, errReplaced)
	default:
		changed.Kind, changed.After = sqlparse.Update, row
		changed.Before, err = image.FromJSON(table, image.Columns(table), dialect.Text(report[4]))
	}
	return changed, err
}

// writer is a query that changes rows of one table.
type writer struct {
	sqlparse.Query
	table *schema.Table
}

// added returns the result columns that AT adds to the query.
func (c writer) added() []string {
	q := schema.PostgreSQL.Quote(c.Changes[0].Qualifier())
	action := map[sqlparse.Kind]string{sqlparse.Insert: "'INSERT'", sqlparse.Update: "'UPDATE'", sqlparse.Delete: "'DELETE'"}[c.Changes[0].Kind]
	switch {
	case c.Merges:
		action = "merge_action()"
	case c.Changes[0].Conflict == sqlparse.Change && !c.table.Partitioned: // in partitions, the caller tells them apart
		action = "CASE WHEN CAST(" + q + ".xmax AS text) = '0' THEN 'INSERT' ELSE 'UPDATE' END"
	}
	xmin := "CAST(" + q + ".xmin AS text)"
	if c.table.Partitioned { // a row that is inserted into a partition has none yet
		xmin = "CASE WHEN " + action + " = 'UPDATE' THEN " + xmin + " END"
	}
	added := []string{
		image.SelectJSON(c.Changes[0].Qualifier(), image.Columns(c.table)) + ` AS "qiao:image"`,
		tableOID(c.table, q) + ` AS "qiao:tableoid"`,
		xmin + ` AS "qiao:xmin"`,
		"CAST(" + action + ` AS text) AS "qiao:action"`,
	}
	for i, name := range c.table.PrimaryKey {
		added = append(added, fmt.Sprintf(`%s.%s AS "qiao:key%d"`, q, schema.PostgreSQL.Quote(name), i))
	}
	return added
}

// results are the columns that the statement's other queries read.
func (c writer) results() (names []string) {
	for _, name := range c.Results {
		if name != "*" {
			names = append(names, schema.PostgreSQL.Quote(name))
			continue
		}
		for _, column := range c.table.Columns {
			names = append(names, schema.PostgreSQL.Quote(column.Name))
		}
	}
	return names
}

// report lists for each row: the number of the query, what it did, the
// row's table, the row as it is and as it was, and whether that is the version which it replaced.
// A version that several transactions have locked names them all.
func (c writer) report(number int) string {
	return fmt.Sprintf(`CAST('%d' AS text), m."qiao:action", m."qiao:tableoid", m."qiao:image", b.was,
		CASE WHEN b.ended = m."qiao:xmin" THEN 'yes' WHEN b.ended IS NULL OR b.ended = '0' THEN 'no'
			WHEN EXISTS (SELECT 1 FROM pg_catalog.pg_get_multixact_members(CAST(b.ended AS xid)) AS x WHERE x.mode IN ('upd', 'nokeyupd') AND CAST(x.xid AS text) = m."qiao:xmin") THEN 'yes' ELSE 'no' END`, number)
}

// joinOld joins the row as it was before the statement. OFFSET 0 keeps the planner from reading it
// before the row is changed.
func (c writer) joinOld() string {
	same := []string{`m."qiao:action" = 'UPDATE'`}
	for i, name := range c.table.PrimaryKey {
		same = append(same, fmt.Sprintf(`o.%s = m."qiao:key%d"`, schema.PostgreSQL.Quote(name), i))
	}
	return ` LEFT JOIN LATERAL (SELECT ` + image.SelectJSON("o", image.Columns(c.table)) + ` AS was, CAST(o.xmax AS text) AS ended FROM ` + c.table.Quoted(schema.PostgreSQL) +
		` AS o WHERE ` + strings.Join(same, " AND ") + ` OFFSET 0) AS b ON true`
}
