package datasource

import (
	"runtime"
	"slices"

	"github.com/qiao-tx/qiao/datasource/internal/migration"
	"github.com/qiao-tx/qiao/internal/txstack"
)

// migrationTools are the packages whose writes strict mode accepts, although it
// otherwise logs or refuses writes outside of global transactions. They are
// recognized on the call stack, because golang-migrate takes no context, and because
// seed data looks like any other write.
var migrationTools = []string{"github.com/pressly/goose", "github.com/golang-migrate/migrate", "gorm.io/gorm/migrator"}

// inMigration reports whether a migration tool runs the statement. The stack starts
// with the nearest caller. A global transaction that a migration begins does not
// count as part of the migration.
func inMigration(stack []runtime.Frame) bool {
	tool := slices.IndexFunc(stack, func(f runtime.Frame) bool { return inPackages(f, migrationTools...) })
	return tool >= 0 && !inTransactionManager(stack[:tool])
}

// inTransactionManager reports whether the stack passes through the transaction manager, as in tm.Run and tm.Go.
func inTransactionManager(stack []runtime.Frame) bool {
	return slices.ContainsFunc(stack, func(f runtime.Frame) bool { return inPackages(f, sdkPathPrefix+"tm") })
}

// versionWritesPerDDL is how many writes may record a migration's version. Some tools delete the old version first.
const versionWritesPerDDL = 2

// NoteDDL inspects a text that has run outside of a global transaction. earlier holds the DDL of its local transaction,
// and the result adds the DDL of the text. datasource/pgx calls it too.
func (s *strictConnector) NoteDDL(query string, earlier migration.DDL) migration.DDL {
	found := migration.Classify(s.dialect, query, earlier)
	if found.Has(migration.Lasting) {
		s.functions.forget()
	}
	if found == 0 || txstack.Inside() {
		return earlier
	}
	if found.Has(migration.Lasting) {
		s.versionWritesLeft.Store(versionWritesPerDDL)
	}
	return earlier | found
}

// admitsAsMigration reports whether a write is part of a script with one-time DDL, or records the version after DDL
// that ran in another local transaction. allKnown is false if it may write further tables.
func (s *strictConnector) admitsAsMigration(query string, tables []string, allKnown bool) bool {
	if txstack.Inside() {
		return false
	}
	if migration.Classify(s.dialect, query, 0).Has(migration.OneTime) {
		return true
	}
	return allKnown && migration.RecordsVersion(tables) && s.versionWritesLeft.Add(-1) >= 0
}
