// Package xa implements XA, the mode that uses the two-phase commit of MySQL, MariaDB or PostgreSQL.
//
// The statements of one function or handler form a branch, which the database prepares when that function ends: it
// stores the changes, but does not commit them yet. When the global transaction ends, the database commits the branch or
// rolls it back.
//
// Most programs use XA through package datasource:
//
//	db, err := datasource.Open(ctx, c.RM(), datasource.Config{Driver: "mysql", DSN: dsn, Mode: datasource.XA})
//
// Here, [InDoubt] lists the prepared branches. [Open] is the part of datasource.Wrap that implements XA. It lacks strict
// mode (client.StrictWrites), so wrap a driver's connector with datasource.Wrap instead.
//
// A branch hides its changes and holds its locks until the global transaction ends. Another branch of that transaction
// that needs the same rows fails with [ErrSelfDeadlock]. So use a row in one function or handler only. See docs/xa.md.
package xa
