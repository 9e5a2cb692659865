package datasource

import (
	"runtime"
	"slices"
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
