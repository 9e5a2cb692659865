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
// [Setup] registers an [Action] behind the fence of a database. It creates the table, and deletes old records until
// q.Close. Here q comes from qiao.Connect, and db from q.OpenDB:
//
//	reserve, err := fence.Setup(ctx, q, db, fence.Action[Order]{
//		Name: "reserve", Try: try, Confirm: confirm, Cancel: cancel,
//	})
//	…
//	err = q.Run(ctx, "place-order", func(ctx context.Context) error { return reserve.Try(ctx, order) })
//
// The command "qiao gen tcc --setup" writes the registration for an annotated interface. A service that a saga calls
// gets its [Fence] from [Open], and uses [Fence.Step] and [Fence.Compensate].
//
// Without package qiao, create the table with [CreateTable], and a Fence with [New] or [NewPostgreSQL]. Behind the
// sharding proxy Arana, use [NewSharded]. Then let [Guard] wrap an Action for tcc.Register, and call [StartCleaner].
//
// # Design notes
//
// Every statement of the fence means the same on each database. Each local transaction begins with a write, for two
// reasons. On SQLite, a transaction that reads first cannot wait for its turn to write. On MySQL, a locking read of a
// missing record locks the gap around that record, and so deadlocks with neighbouring branches.
package fence
