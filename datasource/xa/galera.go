package xa

import (
	"context"
	"crypto/rand"
	"fmt"
	"strings"

	"github.com/qiao-tx/qiao/internal/sqlerr"
)

// mysqlNotSupported is the error number that a Galera node returns for XA START.
const mysqlNotSupported = 1235

var errGalera = fmt.Errorf("%w: the server is a Galera node, which refuses XA statements; use the mode AT, without AlsoXA", ErrNotSupported)

// checkGalera returns errGalera if the server is a Galera node that rejects XA. It tries an empty branch to find out,
// so a Galera version that supports XA passes the check.
func checkGalera(ctx context.Context, s querier) error {
	rows, err := s.query(ctx, "SHOW GLOBAL VARIABLES LIKE 'wsrep_on'")
	if err != nil {
		return fmt.Errorf("ask for wsrep_on: %w", err)
	}
	if len(rows) == 0 || !strings.EqualFold(text(rows[0][1]), "ON") {
		return nil
	}
	trialName := " 'qiao-trial-" + rand.Text() + "'"
	err = s.exec(ctx, "XA START"+trialName)
	if sqlerr.MySQLNumber(err) == mysqlNotSupported {
		return errGalera
	}
	if sqlerr.MySQLNumber(err) != 0 { // other errors may be temporary; if not, each branch will report them
		return nil
	}
	if err != nil {
		return fmt.Errorf("try XA START on a Galera node: %w", err)
	}
	for _, statement := range []string{"XA END", "XA ROLLBACK"} {
		if err := s.exec(ctx, statement+trialName); err != nil {
			return fmt.Errorf("try %s on a Galera node: %w", statement, err)
		}
	}
	return nil
}

var errSeveralPrimaries = fmt.Errorf("%w: the server is in a multi-primary replication group, where a branch can commit by itself; "+
	"use the mode AT, without AlsoXA, or run SELECT group_replication_switch_to_single_primary_mode()", ErrNotSupported)

// checkSinglePrimary returns errSeveralPrimaries if the server belongs to a MySQL replication group in multi-primary mode.
// In that mode a member aborts a branch when another member changes one of its rows. MySQL does not always report this
// to the session, whose next statement then runs in autocommit mode, beyond the reach of a rollback.
func checkSinglePrimary(ctx context.Context, s querier) error {
	rows, err := s.query(ctx, "SELECT @@group_replication_group_name <> '' AND NOT @@group_replication_single_primary_mode")
	if sqlerr.Transient(err) {
		return fmt.Errorf("ask whether the server is in a replication group: %w", err)
	}
	if err == nil && len(rows) > 0 && text(rows[0][0]) == "1" { // servers without group replication lack these variables
		return errSeveralPrimaries
	}
	return nil
}
