// Package at implements AT (automatic transaction), the mode that undoes SQL statements without any code of yours.
//
// A statement in a global transaction commits locally at once. With it, AT stores an undo record, which holds the rows'
// previous values. AT also takes global locks, which keep other global transactions from changing those rows. A global
// rollback restores the rows from the undo record.
//
// Most programs use AT through datasource.Open, where it is the default. Here, [Open] wraps a driver's connector,
// [CreateUndoTable] creates the tables that the database needs, and [Explain] shows how AT would run a statement:
//
//	connector, err := at.Open(ctx, inner, at.Config{
//		Dialect: schema.MySQL, Coordinator: c.RM(), ResourceID: "jdbc:mysql://db.internal:3306/shop",
//	})
//	if err != nil {
//		return err
//	}
//	db := sql.OpenDB(connector)
//
// Only package datasource refuses writes that have lost their transaction (client.StrictWrites), so prefer
// datasource.Wrap to Open.
//
// AT refuses statements that it cannot undo. If another writer changes the rows outside of a global transaction, the
// rollback stops with a [DirtyError] instead of overwriting that change. To prevent that, give such writers a context
// from [WithGlobalLocks]. See docs/at.md.
package at
