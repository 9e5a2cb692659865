package schemacheck

import (
	"cmp"
	"context"
	"slices"

	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/internal/exec/journal"
	"github.com/qiao-tx/qiao/datasource/internal/exec/session"
	"github.com/qiao-tx/qiao/datasource/internal/rollback"
	"github.com/qiao-tx/qiao/datasource/meta"
	"github.com/qiao-tx/qiao/datasource/schema"
)

// UnseenWrites detects a foreign key or trigger that was created after the
// transaction's snapshot, and is therefore invisible to it. AT could not undo the
// changes that such an object makes. Normally AT checks the schema on a separate
// connection, and UnseenWrites is the fallback for when none is available.
//
// It compares the server's write counts for each table before and after the statement. A write to a table that no known
// foreign key leads to reveals the migration, and so do more writes to a known table than its images account for.
// Refusing instead would stop all such transactions behind a busy pooler. One UnseenWrites serves one attempt.
type UnseenWrites struct {
	// Tables lists the tables that the statement is known to change.
	Tables []*schema.Table
	// before holds the write counts from before the statement. It is nil until arm is called.
	before map[dialect.WrittenTable]dialect.Writes
	// versions holds the counts from before the statement, for each table whose schema may be stale.
	versions map[*schema.Table]dialect.VersionCounts
	// mayCascade is true if the statement deletes rows or changes their keys.
	mayCascade bool
}

// arm turns the detection on by recording the current write counts. It must be called before the statement runs.
func (u *UnseenWrites) arm(ctx context.Context, s *session.Session, table *schema.Table, need meta.Need) (err error) {
	u.mayCascade = u.mayCascade || need == meta.NeedReferences
	counter, ok := s.Dialect.(dialect.TableWriteCounter)
	if !ok {
		return nil
	}
	if u.before == nil {
		u.before, err = counter.WrittenTables(ctx, s)
		if err != nil {
			return err
		}
		u.versions = map[*schema.Table]dialect.VersionCounts{}
	}
	if _, counted := u.versions[table]; !counted {
		u.versions[table], err = counter.WrittenVersions(ctx, s, table)
	}
	return err
}

// Recount must be called when a run of the statement has been rolled back, because the server keeps counting its rows.
func (u *UnseenWrites) Recount(ctx context.Context, s *session.Session) (err error) {
	for table := range u.versions {
		u.versions[table], err = s.Dialect.(dialect.TableWriteCounter).WrittenVersions(ctx, s, table)
		if err != nil {
			return err
		}
	}
	return nil
}

// Check returns journal.ErrRowsMoved if the statement has written rows that the known schema does not account for.
// Call it after the statement, with the changes that were recorded for it. It does nothing unless arm was called.
func (u *UnseenWrites) Check(ctx context.Context, s *session.Session, changes []rollback.Change) error {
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
	if s.Dialect.Tables().TrustsFunctions() {
		return nil
	}
	return u.checkKnownTables(ctx, s, changes)
}

// checkKnownTables returns journal.ErrRowsMoved if a table has had more writes than changes account for.
func (u *UnseenWrites) checkKnownTables(ctx context.Context, s *session.Session, changes []rollback.Change) error {
	for table, before := range u.versions {
		after, err := s.Dialect.(dialect.TableWriteCounter).WrittenVersions(ctx, s, table)
		if err != nil {
			return err
		}
		var imaged dialect.VersionCounts
		for _, c := range changes {
			if rootOf(c.Table) == rootOf(table) {
				imaged.Added += len(c.After.Rows)
				imaged.Removed += len(c.Before.Rows)
			}
		}
		repeated := imaged.Removed * u.repeatedWrites(table)
		if after.Added-before.Added > imaged.Added+repeated || after.Removed-before.Removed > imaged.Removed+repeated {
			return journal.RowsMoved(table, "a migration has just made it change further rows; try the transaction again")
		}
	}
	return nil
}

// repeatedWrites returns how many more times the statement may write a row of table after the first time. Each foreign
// key can write the row once, as two keys with SET NULL do, and so can the statement itself.
func (u *UnseenWrites) repeatedWrites(table *schema.Table) int {
	if !u.mayCascade {
		return 0
	}
	writers := 0
	if table == u.Tables[0] {
		writers++
	}
	for i, parent := range u.Tables {
		if slices.Contains(u.Tables[:i], parent) {
			continue
		}
		for _, key := range parent.References {
			if schema.FullName(key.Schema, key.Table) == table.FullName() {
				writers++
			}
		}
	}
	return max(writers-1, 0)
}

// rootOf returns the full name of the partitioned table to which t belongs, or else of t.
func rootOf(t *schema.Table) string { return cmp.Or(t.Root, t.FullName()) }

// migrationError returns the error for a statement that has changed otherTable because of a recent migration.
func (u *UnseenWrites) migrationError(otherTable string) error {
	return journal.RowsMoved(u.Tables[0], "a migration has just made it change table %s too; try the transaction again", otherTable)
}
