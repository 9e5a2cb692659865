// Package hazard reports signs that a transaction may not be atomic.
package hazard

import (
	"context"
	"log/slog"

	"github.com/qiao-tx/qiao/protocol/ext"
)

// Report makes h known. It does not block.
func Report(ctx context.Context, h ext.Hazard) { Log(ctx, h) }

// Log is Report for a hazard that the coordinator has counted itself.
func Log(ctx context.Context, h ext.Hazard) {
	slog.WarnContext(ctx, "hazard", "kind", h.Kind, "xid", h.XID, "cause", h.Cause, "remedy", h.Kind.Remedy())
}
