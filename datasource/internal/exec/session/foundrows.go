package session

import (
	"context"
	"fmt"
	"strings"

	"github.com/qiao-tx/qiao/datasource/internal/dialect"
)

// foundRows holds the row count of the application's latest query, which MySQL's FOUND_ROWS() must report.
type foundRows struct {
	count int
	// displaced is true if AT has sent a query of its own since then.
	known, displaced bool
}

// NoteFoundRows records the row count of the application's query, before AT sends further queries. calculated is true if the
// query has SQL_CALC_FOUND_ROWS.
func (s *Session) NoteFoundRows(ctx context.Context, result Result, calculated bool) error {
	count := int64(len(result.Extra))
	if calculated {
		rows, err := s.Driver.Query(ctx, "SELECT FOUND_ROWS()")
		if err != nil {
			return err
		}
		count, _ = dialect.Int(rows[0][0])
	}
	s.found = foundRows{count: int(count), known: s.Caps.ScanLocks, displaced: calculated} // Only servers with InnoDB have FOUND_ROWS().
	return nil
}

// RestoreFoundRows must be called before each text of the application. If the text would get the FOUND_ROWS() of one of
// AT's queries, RestoreFoundRows first selects as many rows as the application's query has returned.
func (s *Session) RestoreFoundRows(ctx context.Context, text string) error {
	found := s.found
	s.found = foundRows{}
	if !found.known || !found.displaced || !strings.Contains(strings.ToUpper(text), "FOUND_ROWS") {
		return nil
	}
	query := "SELECT 1 FROM (SELECT 1) t"
	for rows := 1; rows < found.count; rows *= 4 {
		query += fmt.Sprint(", (SELECT 1 UNION SELECT 2 UNION SELECT 3 UNION SELECT 4) t", rows)
	}
	_, err := s.Query(ctx, fmt.Sprint(query, " LIMIT ", found.count))
	return err
}
