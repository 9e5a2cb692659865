package exec

import (
	"context"
	"slices"

	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/meta"
	"github.com/qiao-tx/qiao/datasource/schema"
)

// cascadeGuard notices a foreign key or trigger that is younger than the transaction's snapshot, when no side connection
// could look for one. It does so by its effect: the statement writes a table that no known key leads to.
type cascadeGuard struct {
	// tables are those that the statement is known to change.
	tables []*schema.Table
	// before is nil unless the guard is armed.
	before map[dialect.WrittenTable]dialect.Writes
	// mayCascade means that the statement deletes rows or changes their keys.
	mayCascade bool
	// secured is for checkSecured, which notices hidden rows by their effect too.
	secured []securedTable
}

// arm must precede the statement.
func (g *cascadeGuard) arm(ctx context.Context, c *Conn, need meta.Need) (err error) {
	g.mayCascade = g.mayCascade || need == meta.NeedReferences
	if counter, ok := c.dialect.(dialect.TableWriteCounter); ok && g.before == nil {
		g.before, err = counter.WrittenTables(ctx, &c.session)
	}
	return err
}

func (g *cascadeGuard) check(ctx context.Context, c *Conn) error {
	if g.before == nil {
		return nil
	}
	known := map[string]bool{}
	for _, t := range g.tables {
		if slices.ContainsFunc(t.Triggers, func(r schema.Trigger) bool { return r.Trusted }) {
			return nil // it may write any table
		}
		known[t.FullName()] = true
		if t.Root != "" {
			known[t.Root] = true
		}
		for _, key := range t.References {
			known[schema.FullName(key.Schema, key.Table)] = true
		}
	}
	after, err := c.dialect.(dialect.TableWriteCounter).WrittenTables(ctx, &c.session)
	if err != nil {
		return err
	}
	var other string
	for t, counts := range after {
		written := counts.Plus(-1, g.before[t])
		if written.Rows == 0 || known[t.Name] || known[t.Root] {
			continue
		}
		if g.mayCascade && written.Rows > written.Inserted { // which a foreign key may have done
			return g.migrated(t.Name)
		}
		other = t.Name
	}
	if other == "" {
		return nil
	}
	return g.explain(ctx, c, other)
}

// explain blames a migration for a write to another table, unless the known schema calls a function that writes.
func (g *cascadeGuard) explain(ctx context.Context, c *Conn, other string) error {
	hidden, err := meta.HiddenWrites(ctx, catalog{c}, c.dialect.ID())
	if err != nil {
		return err
	}
	isKnown := func(caller meta.Caller) bool {
		return slices.ContainsFunc(g.tables, func(t *schema.Table) bool { return t.Name == caller.Name })
	}
	if slices.ContainsFunc(hidden, func(w meta.HiddenWrite) bool { return slices.ContainsFunc(w.Callers, isKnown) }) {
		return nil
	}
	return g.migrated(other)
}

func (g *cascadeGuard) migrated(other string) error {
	return rowsMoved(g.tables[0], "a migration has just made it change table %s too; try the transaction again", other)
}
