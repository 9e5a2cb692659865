package schemacheck

import (
	"context"
	"slices"

	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/internal/exec/journal"
	"github.com/qiao-tx/qiao/datasource/internal/exec/session"
	"github.com/qiao-tx/qiao/datasource/meta"
	"github.com/qiao-tx/qiao/datasource/schema"
)

// UnseenWrites notices a foreign key or trigger that is younger than the transaction's snapshot, when no side connection
// could look for one. It does so by its effect: the statement writes a table that no known key leads to. It serves one attempt.
type UnseenWrites struct {
	// Tables are those that the statement is known to change.
	Tables []*schema.Table
	// before is nil until arm is called.
	before map[dialect.WrittenTable]dialect.Writes
	// mayCascade means that the statement deletes rows or changes their keys.
	mayCascade bool
}

// arm must precede the statement.
func (u *UnseenWrites) arm(ctx context.Context, s *session.Session, need meta.Need) (err error) {
	u.mayCascade = u.mayCascade || need == meta.NeedReferences
	if counter, ok := s.Dialect.(dialect.TableWriteCounter); ok && u.before == nil {
		u.before, err = counter.WrittenTables(ctx, s)
	}
	return err
}

// Check follows the statement.
func (u *UnseenWrites) Check(ctx context.Context, s *session.Session) error {
	if u.before == nil {
		return nil
	}
	known := map[string]bool{}
	for _, t := range u.Tables {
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
	after, err := s.Dialect.(dialect.TableWriteCounter).WrittenTables(ctx, s)
	if err != nil {
		return err
	}
	var other string
	for t, counts := range after {
		written := counts.Plus(-1, u.before[t])
		if written.Rows == 0 || known[t.Name] || known[t.Root] {
			continue
		}
		if u.mayCascade && written.Rows > written.Inserted { // which a foreign key may have done
			return u.migrated(t.Name)
		}
		other = t.Name
	}
	if other == "" {
		return nil
	}
	return u.explain(ctx, s, other)
}

// explain blames a migration for a write to another table, unless the known schema calls a function that writes.
func (u *UnseenWrites) explain(ctx context.Context, s *session.Session, other string) error {
	hidden, err := meta.HiddenWrites(ctx, s.Catalog(), s.Dialect.ID())
	if err != nil {
		return err
	}
	isKnown := func(caller meta.Caller) bool {
		return slices.ContainsFunc(u.Tables, func(t *schema.Table) bool { return t.Name == caller.Name })
	}
	if slices.ContainsFunc(hidden, func(w meta.HiddenWrite) bool { return slices.ContainsFunc(w.Callers, isKnown) }) {
		return nil
	}
	return u.migrated(other)
}

func (u *UnseenWrites) migrated(other string) error {
	return journal.RowsMoved(u.Tables[0], "a migration has just made it change table %s too; try the transaction again", other)
}
