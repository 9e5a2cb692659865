// Package fence makes TCC actions and saga steps on an SQL database safe against repeated,
// missing and late calls.
//
// Create the table (Apache Seata's tcc_fence_log) with [CreateTable], and a [Fence] with [New] or [NewPostgreSQL].
// Behind the sharding proxy Arana, use [NewSharded].
// [Guard] wraps an [Action] for tcc.Register, whose example shows this. [StartCleaner] deletes old records.
// A service that a saga calls uses [Fence.Step] and [Fence.Compensate] instead of Guard.
//
// The fence writes one record for each branch, in the same local transaction as the action's changes. So confirm
// and cancel act once (idempotence), a cancel without a try does nothing (empty rollback), and a try after its
// cancel is refused (suspension). Work outside of that local transaction is not protected.
//
// MySQL, MariaDB, PostgreSQL and SQLite are supported: every statement is written
// so that it means the same on each. The first statement of every local transaction is a
// write, because a transaction on SQLite that reads first cannot wait for its
// turn to write, and one on MySQL that looks with a lock for a record that is not
// there locks the gap around it and runs into deadlocks with its neighbours.
package fence
