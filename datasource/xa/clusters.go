package xa

import (
	"context"
	"crypto/rand"
	"fmt"
	"log/slog"
	"strings"

	"github.com/qiao-tx/qiao/datasource/internal/capability"
	"github.com/qiao-tx/qiao/internal/preset"
	"github.com/qiao-tx/qiao/internal/sqlerr"
	"github.com/qiao-tx/qiao/protocol"
)

// mysqlNotSupported is the error with which a Galera node answers XA START.
const mysqlNotSupported = 1235

var errGalera = fmt.Errorf("%w: the server is a Galera node, which refuses XA statements; use the mode AT, without AlsoXA", ErrNotSupported)

// checkGalera tries an empty branch on a Galera node. A version that accepts the branch is not refused.
func checkGalera(ctx context.Context, s querier) error {
	rows, err := s.query(ctx, "SHOW GLOBAL VARIABLES LIKE 'wsrep_on'")
	if err != nil {
		return fmt.Errorf("ask for wsrep_on: %w", err)
	}
	if len(rows) == 0 || !strings.EqualFold(text(rows[0][1]), "ON") {
		return nil
	}
	trial := " 'qiao-trial-" + rand.Text() + "'"
	err = s.exec(ctx, "XA START"+trial)
	if sqlerr.MySQLNumber(err) == mysqlNotSupported {
		return errGalera
	}
	if sqlerr.MySQLNumber(err) != 0 { // another refusal may pass, and each branch reports it
		return nil
	}
	if err != nil {
		return fmt.Errorf("try XA START on a Galera node: %w", err)
	}
	for _, statement := range []string{"XA END", "XA ROLLBACK"} {
		if err := s.exec(ctx, statement+trial); err != nil {
			return fmt.Errorf("try %s on a Galera node: %w", statement, err)
		}
	}
	return nil
}

// opensOnGalera reports whether Open only warns of Galera. Statements under AT and outside of global transactions work
// there, and earlier releases opened such a data source. Only preset 2, which CommittedReads stands for, refuses it.
func (r *Resource) opensOnGalera() bool {
	return r.cfg.BesideAT || !capability.Safeguards(r.cfg.Coordinator).Has(preset.CommittedReads)
}

// warnOfSeveralPrimaries reports a MySQL replication group in multi-primary mode. A member aborts a branch there if
// another member changes one of its rows. MySQL does not always tell the session, whose next statement then commits by itself.
func (r *Resource) warnOfSeveralPrimaries(ctx context.Context, log *slog.Logger) error {
	var several bool
	err := r.pool.QueryRowContext(ctx, "SELECT @@group_replication_group_name <> '' AND NOT @@group_replication_single_primary_mode").Scan(&several)
	if sqlerr.Transient(err) {
		return fmt.Errorf("ask whether the server is in a replication group: %w", err)
	}
	if err == nil && several { // other servers lack the variables
		log.WarnContext(ctx, "XA is not atomic in a replication group whose members change the same rows: use the mode AT, or send all writes to one member",
			"resource", protocol.HideCredentials(r.ID()))
	}
	return nil
}
