// Package fence protects TCC actions and saga steps on a SQL database from repeated, missing and late calls. It
// supports MySQL, MariaDB, PostgreSQL and SQLite.
//
// A fence is a table (Apache Seata's tcc_fence_log) with one record for each branch, that is, for each use of an action
// in a global transaction. The fence writes the record in the same local transaction as the action's changes. This
// gives three guarantees:
//
//   - Confirm and cancel take effect only once (idempotence).
//   - A cancel without a try does nothing (an empty rollback).
//   - A try that arrives after its cancel is refused (Seata calls this suspension).
//
// Work outside of that local transaction is not protected.
//
// # Getting started
//
// Create the table with [CreateTable], and a [Fence] with [New]. On PostgreSQL use [NewPostgreSQL], and behind the
// sharding proxy Arana use [NewSharded]. Then let [Guard] wrap an [Action] for tcc.Register, whose example is a
// complete program:
//
//	f, err := fence.New(db, "")
//	…
//	reserve, err := tcc.Register(ctx, c.RM(), fence.Guard(f, fence.Action[Order]{
//		Name: "reserve", Try: try, Confirm: confirm, Cancel: cancel,
//	}))
//
// A service that a saga calls uses [Fence.Step] and [Fence.Compensate] instead of Guard. [StartCleaner] deletes old
// records.
//
// # Design notes
//
// Every statement of the fence means the same on each database. Each local transaction begins with a write, for two
// reasons. On SQLite, a transaction that reads first cannot wait for its turn to write. On MySQL, a locking read of a
// missing record locks the gap around that record, and so deadlocks with neighbouring branches.
package fence
