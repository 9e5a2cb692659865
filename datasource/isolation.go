package datasource

import (
	"context"

	"github.com/qiao-tx/qiao/datasource/at"
	"github.com/qiao-tx/qiao/internal/sqlctx"
)

// Isolation selects whether, under AT, the queries of a global transaction lock their rows. Its values are [LockWrites],
// the zero value, and [LockReads].
type Isolation = at.Isolation

// Values of Config.Isolation.
const (
	// LockWrites locks only changed rows. client.CommittedReads protects the queries.
	LockWrites = at.LockWrites
	// LockReads also locks the rows that a query reads, until the global transaction ends. Code that reads a row and
	// then writes it loses no update, with or without a version column. A query whose rows cannot be locked fails,
	// unless its context is from AllowDirty.
	LockReads = at.LockReads
)

// AllowDirty returns a context whose queries may return changes that are rolled back later, and neither wait nor lock.
// Give it to a query, or to BeginTx for all queries of the local transaction. Use it where no change depends on the
// result, or the rows never change.
func AllowDirty(ctx context.Context) context.Context { return sqlctx.AllowDirty(ctx) }
