package strategy

import (
	"context"
	"fmt"
	"slices"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/internal/plan"
	"github.com/qiao-tx/qiao/datasource/schema"
)

const (
	// SearchesPerQuery is the maximum number of searches that are combined into one UNION query.
	SearchesPerQuery = 100
	// maxInexact is the maximum number of rows that an inexact search may find.
	maxInexact = 1000
)

// conflicts holds the existing rows that an upsert may conflict with. AT finds and
// locks them before the upsert runs, because a rollback needs their old values.
//
// A search (plan.Conflict) looks up one row of the INSERT in one unique index. A
// search is inexact if it cannot use the whole index, for example because a value is
// unknown, so that it may find rows that do not conflict. Its field Inexact then
// holds the error to return if it cannot be relied on. The maps identify a row of
// the INSERT by its position, starting at 0.
type conflicts struct {
	rows image.Image
	// certain is the subset of rows that definitely conflict, because an exact search in a non-partial index found
	// them.
	certain image.Image
	// found is the set of INSERT rows for which any search found an existing row.
	found map[int]bool
	// foundExactly is the set of INSERT rows for which an exact search found an existing row.
	foundExactly map[int]bool
	// hits lists the searches that found a row.
	hits []plan.Conflict
	// existingByInsertRow maps each INSERT row to the existing rows that its searches found.
	existingByInsertRow map[int][]image.Row
}

// conflictQuery builds a SearchQuery on the table of the upsert.
func conflictQuery(s *Step, searches []plan.Conflict, list, lock string) dialect.Statement {
	return SearchQuery(s.dialect, s.Targets[0].Table, searches, list, lock)
}

// SearchQuery builds one query that runs all the searches. Each result row has the index of the search that found it,
// followed by the columns in list. lock is a locking clause, or empty.
//
// The query is a UNION with one SELECT per search, because a single SELECT with OR might lock the whole table.
func SearchQuery(d dialect.Dialect, table *schema.Table, searches []plan.Conflict, list, lock string) (query dialect.Statement) {
	parts := make([]string, len(searches))
	for i, search := range searches {
		var where string
		where, query.Args = search.Where(d, table, query.Args)
		parts[i] = fmt.Sprintf("SELECT '%d', %s FROM %s WHERE %s%s%s", i, list, table.Quoted(d.ID()), where, d.NoLimit(), lock)
	}
	query.SQL = d.UnionAll(parts)
	return query
}

// findConflicts runs the searches, and locks the rows that they find as an UPDATE would.
func findConflicts(ctx context.Context, s *Step, searches []plan.Conflict) (conflicts, error) {
	return searchConflicts(ctx, s, searches, s.dialect.ForUpdate(dialect.LockValues, ""))
}

// searchConflicts runs the searches with the given locking clause, and collects their results.
func searchConflicts(ctx context.Context, s *Step, searches []plan.Conflict, lock string) (c conflicts, err error) {
	d := s.dialect
	table := s.Targets[0].Table
	columns := image.Columns(table)
	c = conflicts{
		rows:                image.Image{Table: table.FullName()},
		found:               map[int]bool{},
		foundExactly:        map[int]bool{},
		existingByInsertRow: map[int][]image.Row{},
	}
	for chunk := range slices.Chunk(searches, SearchesPerQuery) {
		query := conflictQuery(s, chunk, d.SelectList("", columns), lock)
		values, err := s.Reader.Session.Query(ctx, query.SQL, query.Args...)
		if err != nil {
			return c, fmt.Errorf("rows of table %s that the INSERT meets: %w", table.Name, err)
		}
		rows, err := s.Reader.Decode(table, columns, values, 1 /* offset */)
		if err != nil {
			return c, err
		}

		hit := make([]bool, len(chunk))
		for i, row := range rows.Rows {
			searchIndex, _ := dialect.Int(values[i][0]) // see SearchQuery
			search := chunk[searchIndex]
			c.existingByInsertRow[search.Row] = append(c.existingByInsertRow[search.Row], row)
			if !hit[searchIndex] {
				hit[searchIndex] = true
				c.hits = append(c.hits, search)
			}
			c.found[search.Row] = true
			if search.Inexact == nil {
				c.foundExactly[search.Row] = true
				if !search.Partial {
					c.certain.Rows = append(c.certain.Rows, row)
				}
			}
		}
		c.rows.Rows = append(c.rows.Rows, rows.Rows...)
	}
	c.rows, err = distinct(table, c.rows)
	return c, err
}

// lockConflicts finds and locks the conflicting rows before an upsert runs. If guardUpsert has already done so, it
// returns that result.
//
// It refuses the statement if an inexact search finds too many rows, or if the isolation level lets another transaction
// insert a matching row after an inexact search.
func lockConflicts(ctx context.Context, s *Step) (conflicts, error) {
	if s.lockedConflicts != nil {
		return *s.lockedConflicts, nil
	}
	table := s.Targets[0].Table
	levelChecked := false
	for _, search := range s.Conflicts {
		if search.Inexact == nil {
			continue
		}
		refusal := search.Inexact

		if !levelChecked {
			level, err := s.phantomLevel(ctx) // "" if the isolation level rules out such inserts
			if err != nil {
				return conflicts{}, err
			}
			if level != "" {
				return conflicts{}, refusal
			}
			levelChecked = true
		}

		where, args := search.Where(s.dialect, table, nil)
		excess, err := s.Session.Query(ctx, fmt.Sprintf("SELECT 1 FROM %s WHERE %s LIMIT 1 OFFSET %d",
			table.Quoted(s.dialect.ID()), where, maxInexact), args...)
		if err != nil {
			return conflicts{}, err
		}
		if len(excess) > 0 {
			return conflicts{}, refusal
		}
	}
	return findConflicts(ctx, s, s.Conflicts)
}
