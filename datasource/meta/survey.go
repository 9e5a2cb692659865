package meta

import (
	"context"
	"fmt"
	"strings"
)

// unindexedConditions lists the query conditions for which the catalogue scans all tables to find the rows about one table. It
// maps each condition to the column that it compares. In each query with such a condition, the table must be the last
// argument.
var unindexedConditions = map[string]string{
	"referenced_table_name = ?":    "referenced_table_name",
	"k.confrelid = $1::text::oid":  "k.confrelid::text",
	`f."table" = ? COLLATE NOCASE`: `f."table"`,
	"tbl_name = ? COLLATE NOCASE":  "tbl_name",
}

// Survey returns a Queryer with which all tables of a database can be read in linear time. Some catalogue queries scan
// all tables to find the rows about one table. Survey runs each of these queries once for all tables, and serves later
// calls from memory. The result is not safe for concurrent use.
func Survey(conn Queryer) Queryer { return survey{conn, map[string]map[string][][]any{}} }

// survey is the Queryer that Survey returns.
type survey struct {
	conn Queryer
	// answers caches the result rows by query and by table.
	answers map[string]map[string][][]any
}

func (s survey) Query(ctx context.Context, query string, args ...any) ([][]any, error) {
	for condition, column := range unindexedConditions {
		if !strings.Contains(query, condition) {
			continue
		}
		otherArgs := args[:len(args)-1]
		table := args[len(args)-1]
		cacheKey := fmt.Sprint(query, otherArgs)
		if s.answers[cacheKey] == nil {
			// Remove the condition, and append the column that it compares to the result.
			allTablesQuery := strings.Replace(query, condition, "1 = 1", 1)
			allTablesQuery = strings.Replace(allTablesQuery, "FROM ", ", "+column+" FROM ", 1)
			rows, err := s.conn.Query(ctx, allTablesQuery, otherArgs...)
			if err != nil {
				return nil, err
			}
			s.answers[cacheKey] = map[string][][]any{}
			for _, row := range rows {
				rowTable := strings.ToLower((&catalogueRow{values: row}).text(len(row) - 1))
				s.answers[cacheKey][rowTable] = append(s.answers[cacheKey][rowTable], row[:len(row)-1])
			}
		}
		return s.answers[cacheKey][strings.ToLower(fmt.Sprint(table))], nil
	}
	return s.conn.Query(ctx, query, args...)
}
