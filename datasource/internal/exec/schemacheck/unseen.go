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

// UnseenWrites detects a foreign key or trigger that was created after the
// transaction's snapshot, and is therefore invisible to it. AT could not undo the
// changes that such an object makes. Normally AT checks the schema on a separate
// connection, and UnseenWrites is the fallback for when none is available.
//
// It compares the server's write counts for each table before and after the statement. A write to a table that no known
// foreign key leads to reveals the migration. One UnseenWrites serves one attempt.
type UnseenWrites struct {
	// Tables lists the tables that the statement is known to change.
	Tables []*schema.Table
	// before holds the write counts from before the statement. It is nil until arm is called.
	before map[dialect.WrittenTable]dialect.Writes
	// mayCascade is true if the statement deletes rows or changes their keys.
	mayCascade bool
}

// arm turns the detection on by recording the current write counts. It must be called before the statement runs.
func (u *UnseenWrites) arm(ctx context.Context, s *session.Session, need meta.Need) (err error) {
	u.mayCascade = u.mayCascade || need == meta.NeedReferences
	if counter, ok := s.Dialect.(dialect.TableWriteCounter); ok && u.before == nil {
		u.before, err = counter.WrittenTables(ctx, s)
	}
	return err
}

// Check returns journal.ErrRowsMoved if the statement has written a table that the known schema does not account for.
// Call it after the statement. It does nothing unless arm was called.
func (u *UnseenWrites) Check(ctx context.Context, s *session.Session) error {
	if u.before == nil {
		return nil
	}
	known := map[string]bool{}
	for _, t := range u.Tables {
		if slices.ContainsFunc(t.Triggers, func(r schema.Trigger) bool { return r.Trusted }) {
			return nil // a trusted trigger may write any table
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
	for t, counts := range after {
		written := counts.Plus(-1, u.before[t]) // the difference between the two counts
		if written.Rows == 0 || known[t.Name] || known[t.Root] {
			continue
		}
		mayBeCascade := u.mayCascade && written.Rows > written.Inserted // a foreign key can cause updates and deletes
		if mayBeCascade || !s.Dialect.Tables().TrustsFunctions() {      // a trusted function may write any table
			return u.migrationError(t.Name)
		}
	}
	return nil
}

// migrationError returns the error for a statement that has changed otherTable because of a recent migration.
func (u *UnseenWrites) migrationError(otherTable string) error {
	return journal.RowsMoved(u.Tables[0], "a migration has just made it change table %s too; try the transaction again", otherTable)
}
