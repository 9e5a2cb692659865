package wrap

import (
	"context"
	"database/sql/driver"
)

// Lender is a wrapping connection that gives temporary access to the connection that it wraps.
type Lender interface {
	// Lend calls f with the wrapped connection. The work that f does on it becomes part of the global transaction of
	// ctx. If that is not possible, Lend returns an error.
	Lend(ctx context.Context, f func(inner any) error) error
}

// Lend unwraps conn and calls f with the underlying driver connection. It looks through any number of this module's
// wrappers, and through wrappers that have a Raw method, as those of tracing libraries do.
func Lend(ctx context.Context, conn any, f func(driverConn any) error) error {
	switch c := conn.(type) {
	case Lender:
		return c.Lend(ctx, func(inner any) error { return Lend(ctx, inner, f) })
	case interface{ Raw() driver.Conn }:
		return Lend(ctx, c.Raw(), f)
	}
	return f(conn)
}
