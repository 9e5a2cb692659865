package strategy

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/internal/plan"
	"github.com/qiao-tx/qiao/datasource/schema"
)

const (
	// SearchesPerQuery bounds the parts of a UNION.
	SearchesPerQuery = 100
	// maxInexact bounds the rows that an inexact search may find.
	maxInexact = 1000
)

// conflicts are the rows that the searches of an upsert have found and locked.
type conflicts struct {
	rows image.Image
	// certain are those that conflict for certain.
	certain image.Image
	// found is the set of the statement's own rows whose searches had a result; exact counts exact searches only.
	found, exact map[int]bool
	// hits are the searches that had a result.
	hits []plan.Conflict
	// met has the results by the statement's own rows.
	met map[int][]image.Row
}

// conflictQuery selects the number of a search, and list. Each has a SELECT of its own, because an OR might lock the
// whole table.
func conflictQuery(s *Step, searches []plan.Conflict, list, lock string) dialect.Statement {
	return SearchQuery(s.dialect, s.Targets[0].Table, searches, list, lock)
}

// SearchQuery is conflictQuery for any table.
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

// findConflicts runs searches with the lock of an UPDATE.
func findConflicts(ctx context.Context, s *Step, searches []plan.Conflict) (conflicts, error) {
	return searchConflicts(ctx, s, searches, s.dialect.ForUpdate(dialect.LockValues, ""))
}

func searchConflicts(ctx context.Context, s *Step, searches []plan.Conflict, lock string) (c conflicts, err error) {
	d := s.dialect
	table := s.Targets[0].Table
	columns := image.Columns(table)
	c = conflicts{rows: image.Image{Table: table.FullName()}, found: map[int]bool{}, exact: map[int]bool{}, met: map[int][]image.Row{}}
	for chunk := range slices.Chunk(searches, SearchesPerQuery) {
		query := conflictQuery(s, chunk, d.SelectList("", columns), lock)
		values, err := s.Reader.Session.Query(ctx, query.SQL, query.Args...)
		if err != nil {
			return c, fmt.Errorf("rows of table %s that the INSERT meets: %w", table.Name, err)
		}
		rows, err := s.Reader.Decode(table, columns, values, 1)
		if err != nil {
			return c, err
		}
		hit := make([]bool, len(chunk))
		for i, row := range rows.Rows {
			n, _ := dialect.Int(values[i][0])
			search := chunk[n]
			c.met[search.Row] = append(c.met[search.Row], row)
			if !hit[n] {
				hit[n] = true
				c.hits = append(c.hits, search)
			}
			c.found[search.Row] = true
			if search.Inexact == nil {
				c.exact[search.Row] = true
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

// lockConflicts is findConflicts before the statement runs. It refuses an inexact search that finds too many rows, or
// behind whose back another transaction could insert one.
func lockConflicts(ctx context.Context, s *Step) (conflicts, error) {
	if s.foreseen != nil {
		return *s.foreseen, nil
	}
	table := s.Targets[0].Table
	first := true
	for _, search := range s.Conflicts {
		if search.Inexact == nil {
			continue
		}
		if first {
			if level, err := s.phantomLevel(ctx); err != nil || level != "" {
				return conflicts{}, cmp.Or(err, search.Inexact)
			}
			first = false
		}
		where, args := search.Where(s.dialect, table, nil)
		excess, err := s.Session.Query(ctx, fmt.Sprintf("SELECT 1 FROM %s WHERE %s LIMIT 1 OFFSET %d",
			table.Quoted(s.dialect.ID()), where, maxInexact), args...)
		if err != nil || len(excess) > 0 {
			return conflicts{}, cmp.Or(err, search.Inexact)
		}
	}
	return findConflicts(ctx, s, s.Conflicts)
}
