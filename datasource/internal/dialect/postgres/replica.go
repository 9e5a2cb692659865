package postgres

import (
	"context"
	"strconv"

	"github.com/qiao-tx/qiao/datasource/internal/dialect"
)

var _ dialect.ReplicaDetector = (*Dialect)(nil)

func (*Dialect) IsReplica(ctx context.Context, s dialect.Session) (bool, error) {
	// Every transaction on a standby is read-only, so one query usually identifies the primary.
	readOnly, err := dialect.QueryText(ctx, s, "SHOW transaction_read_only")
	if err != nil {
		return false, err
	}
	if readOnly == "off" {
		return false, nil
	}
	version, err := dialect.QueryText(ctx, s, "SHOW server_version_num")
	if err != nil {
		return false, err
	}
	query := "SHOW in_hot_standby"
	if number, _ := strconv.Atoi(version); number < 140000 {
		// Older servers lack that setting. This query starts the snapshot just before the application's query would.
		query = "SELECT CASE WHEN pg_catalog.pg_is_in_recovery() THEN 'on' ELSE 'off' END"
	}
	standby, err := dialect.QueryText(ctx, s, query)
	if err != nil {
		return false, err
	}
	return standby != "off", nil
}

func (*Dialect) ReplicaRejectsLocks() bool { return true }
