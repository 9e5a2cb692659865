// Package at implements AT mode, which rolls back SQL statements automatically.
//
// Most programs use it through datasource.Open. [Open] wraps a driver's connector, so that a statement in a global
// transaction writes an undo record and takes global row locks. The change commits locally at once; a global
// rollback restores the rows from the record.
//
// The database needs the tables of [CreateUndoTable], and statements that AT cannot undo are refused. If somebody
// changes the rows outside of a global transaction, the rollback stops with a [DirtyError]; [WithGlobalLocks]
// prevents such changes. See docs/at.md.
package at
