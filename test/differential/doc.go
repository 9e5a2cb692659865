// Package differential tests AT against the bare driver, with generated schemas, statements and migrations.
//
// A case is one global transaction on a database, the subject. Each statement that AT does not refuse also runs on a
// second database, the twin, through the bare driver. Then:
//
//   - both fail, or both return the same rows and counts;
//   - after a commit all tables equal the twin's, so a refusal has changed nothing, and changed rows were locked;
//   - after a rollback all tables are as before, apart from what a migration did to them;
//   - a rollback stops for an operator only if a migration followed the branch, and then changes nothing. If that
//     migration renamed a column or added a trigger, it is taken back, and the rollback must finish.
//
// Each schema gets random DSN options, and a second process with other options does half of the rollbacks. On
// PostgreSQL, half of the schemas have roles and row-level security, and some of those a search_path for a tenant.
//
// The shares of refusals, errors and stopped rollbacks are printed and bounded. A seed determines a schema and its
// cases; a failure prints the command that repeats them. For a long run, use make differential CASES=100000 SEED=42.
//
// TestConcurrentTransactions runs generated transactions of a shop as plain SQL and under AT, at READ COMMITTED and
// REPEATABLE READ. None may fail, and the tables must end up equal. Unrelated transactions and their rollbacks take
// turns in one goroutine, where any wait is endless. Those that share rows race. For a long run, use make concurrent.
//
// TestNoRegressions, a part of make promise, gives the same generated cases to an earlier release and to the working
// tree. Each runs in a process of its own, with concurrent callers, behind PgBouncer, or as a user with few privileges.
package differential
