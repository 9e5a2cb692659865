// Package xa implements XA, the mode that uses the two-phase commit of MySQL, MariaDB or PostgreSQL.
//
// Each local transaction inside a global transaction becomes a branch, which the database prepares: it stores the
// changes, but does not commit them yet. When the global transaction ends, the database commits the branch or rolls it
// back.
//
// Most programs use XA through package datasource:
//
//	db, err := datasource.Open(ctx, c.RM(), datasource.Config{Driver: "mysql", DSN: dsn, Mode: datasource.XA})
//
// Here, [Open] wraps a driver's connector with the settings of a [Config], and [InDoubt] lists the prepared branches.
//
// A branch holds its database locks until the global transaction ends. They also block later branches of the same
// transaction, which fail with [ErrSelfDeadlock]. So change each row in one local transaction only. See docs/xa.md.
package xa
