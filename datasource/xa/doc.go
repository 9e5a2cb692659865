// Package xa implements XA mode, which uses the two-phase commit of MySQL, MariaDB or PostgreSQL.
//
// Most programs use it through datasource.Open, with the mode XA. [Open] wraps a driver's connector, so that each
// local transaction in a global one becomes a branch that the database prepares. [InDoubt] lists prepared branches.
//
// A branch holds its locks until the global transaction ends, also against later branches of that transaction: see
// [ErrSelfDeadlock] and docs/xa.md.
package xa
