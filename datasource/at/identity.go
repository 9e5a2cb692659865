package at

import (
	"context"
	"database/sql"

	"github.com/qiao-tx/qiao/datasource/internal/failover"
	"github.com/qiao-tx/qiao/datasource/internal/sidepool"
	"github.com/qiao-tx/qiao/protocol/ext"
)

var (
	_ ext.Sighter   = (*Resource)(nil)
	_ ext.Responder = (*Resource)(nil)
)

// watchServer starts the watcher that notices when the database's address leads to a different server, as after a
// failover.
func (r *Resource) watchServer(ctx context.Context) {
	d := r.source.Dialect
	if d.Capabilities().Embedded {
		return // an embedded database has neither a server nor an address
	}
	r.serverWatcher.Start(ctx, failover.Config{
		Pool: r.phaseTwoPool.DB, Dialect: d.ID(), ResourceID: r.ID(), DatabaseID: r.origin.Server, Log: r.source.Warnings,
		ReadDatabaseID: func(ctx context.Context, conn *sql.Conn) string {
			return d.Fingerprint(ctx, sidepool.SessionOn(conn)).Server
		},
	})
}

// DatabaseID implements rm.DatabaseTeller. The ID is derived from the server's own description of itself and of its
// undo_log table. So services get the same ID even if they spell the server's address differently.
func (r *Resource) DatabaseID() string {
	_, id := r.serverWatcher.Latest()
	return id
}

// Sighting implements ext.Sighter. It returns the latest observation of which server
// is the database's primary.
func (r *Resource) Sighting() ext.Sighting {
	seen, _ := r.serverWatcher.Latest()
	return seen
}

// AnnounceBy implements ext.Sighter. It sets the callback through which the watcher
// tells the coordinator about a change of server, and about any hazards (signs that
// transactions may have lost their atomicity).
func (r *Resource) AnnounceBy(f func(...ext.Hazard)) { r.serverWatcher.AnnounceBy(f) }

// Inquire implements ext.Responder. With an inquiry, the coordinator asks what this
// resource is doing for a transaction. The report returned here is always empty. An
// inquiry without an XID asks for a fresh DatabaseID, so it makes the watcher check
// the server again.
func (r *Resource) Inquire(_ context.Context, xid string) (ext.Report, error) {
	if xid == "" {
		r.budget.Check(r.serverWatcher)
	}
	return ext.Report{}, nil
}
