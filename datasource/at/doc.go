// Package at implements AT (automatic transaction), the mode that undoes SQL statements without any code of yours.
//
// A statement in a global transaction commits locally at once. With it, AT stores an undo record, which holds the rows'
// previous values. AT also takes global locks, which keep other global transactions from changing those rows. A global
// rollback restores the rows from the undo record.
//
// Programs use AT through package datasource, where it is the default:
//
//	db, err := datasource.Open(ctx, c.RM(), datasource.Config{Driver: "mysql", DSN: dsn})
//
// Here, [CreateUndoTable] creates the tables that the database needs, and [Explain] shows how AT would run a statement.
// [Open] is the part of datasource.Wrap that implements AT. It lacks strict mode (client.StrictWrites), so wrap a
// driver's connector with datasource.Wrap instead.
//
// AT refuses statements that it cannot undo. If another writer changes the rows outside of a global transaction, the
// rollback stops with a [DirtyError] instead of overwriting that change. To prevent that, give such writers a context
// from [WithGlobalLocks]. See docs/at.md.
package at
