// Package differential tests AT mode by comparing it with the plain database driver, on generated schemas, statements
// and migrations.
//
// A test case is one global transaction on a database called the subject. Each statement that AT does not refuse also
// runs through the plain driver on a second database, called the twin. The test then checks these properties:
//
//   - The statement fails on both databases, or returns the same rows and counts on both.
//   - After a commit, all tables equal the twin's, which shows that refused statements changed nothing. Every changed
//     row was locked.
//   - After a rollback, all tables are as they were before, except for the effects of a migration.
//   - A rollback stops and waits for an operator only if a migration ran after the branch, and such a rollback changes
//     nothing. If the migration renamed a column or added a trigger, the test reverts it, and the rollback must then
//     finish.
//
// Each schema gets random DSN options, and a second process with different options performs half of the rollbacks. On
// PostgreSQL, half of the schemas have roles and row-level security, and some of these also have a tenant's
// search_path.
//
// The test prints the proportions of refusals, errors and stopped rollbacks, and fails if they exceed a limit. A seed
// determines a schema and its cases, and a failing test prints the command that repeats them. For a long run, use make
// differential CASES=100000 SEED=42.
//
// TestConcurrentTransactions runs generated transactions of a shop as plain SQL and under AT, at READ COMMITTED and
// REPEATABLE READ. No transaction may fail, and the tables must end up equal. Unrelated transactions and their
// rollbacks are interleaved in one goroutine, so any wait between them shows up as a hang. Transactions that share rows
// run concurrently. For a long run, use make concurrent.
package differential
