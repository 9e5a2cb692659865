package datasource

import (
	"context"

	"github.com/qiao-tx/qiao/datasource/internal/exec"
	"github.com/qiao-tx/qiao/internal/sqlctx"
	"github.com/qiao-tx/qiao/protocol/xid"
)

// ErrReplicaRead means that a query of a global transaction was refused, because the
// server is a read-only replica. That check is part of the safeguard
// client.CommittedReads. Send the query to the primary, or use [AllowDirty] if
// no write depends on its result.
var ErrReplicaRead = exec.ErrReplicaRead

// NeedsPrimary reports whether ctx carries a global transaction and does not come from [AllowDirty]. Code that splits
// reads from writes must send queries with such a context to the primary, or updates can be lost.
func NeedsPrimary(ctx context.Context) bool {
	return xid.FromContext(ctx) != "" && !sqlctx.AllowsDirty(ctx)
}
