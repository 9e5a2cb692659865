package failover

import (
	"context"
	"crypto/sha256"
	"database/sql"
	"encoding/base64"
	"regexp"
	"strings"
	"time"

	"github.com/qiao-tx/qiao/datasource/schema"
)

// An identity query returns the server's identity, or NULL if it is not the primary, and the age in seconds of the last
// commit that it has replayed as a replica, if it knows.
//
// The timeline is that of the WAL, because the control file has it only after the next checkpoint. FOR UPDATE keeps
// proxies from asking a replica.
const (
	postgresIdentity = `SELECT CASE WHEN NOT pg_is_in_recovery() THEN system_identifier || ' ' || left(pg_walfile_name(pg_current_wal_lsn()), 8) END,
		extract(epoch FROM now() - pg_last_xact_replay_timestamp())::bigint FROM pg_catalog.pg_control_system()`
	mysqlIfPrimary  = "SELECT IF(CAST(@@read_only AS CHAR) IN ('0', 'OFF') AND NOT @@innodb_read_only, "
	mysqlIdentity   = mysqlIfPrimary + "@@server_uuid, NULL), NULL FOR UPDATE"
	mariaDBIdentity = mysqlIfPrimary + "@@global.server_id, NULL), NULL FOR UPDATE"
)

// distributed matches the versions of databases in which many servers take writes.
var distributed = regexp.MustCompile(`(?i)tidb|oceanbase|vitess|tddl|shardingsphere`)

// identityQuery returns "" for a database in which another server is no sign of a loss.
func identityQuery(ctx context.Context, db *sql.DB, d schema.Dialect) string {
	if d == schema.PostgreSQL {
		return postgresIdentity
	}
	variable := func(name string) (value string) {
		_ = db.QueryRowContext(ctx, "SHOW GLOBAL VARIABLES LIKE '"+name+"'").Scan(&name, &value) // it may not exist
		return value
	}
	var version string
	switch err := db.QueryRowContext(ctx, "SELECT VERSION()").Scan(&version); {
	case err != nil, distributed.MatchString(version), variable("wsrep_on") == "ON":
		return ""
	case strings.Contains(version, "MariaDB"):
		return mariaDBIdentity
	case variable("group_replication_group_name") != "":
		return ""
	}
	return mysqlIdentity
}

// identify runs an identity query.
func identify(ctx context.Context, conn *sql.Conn, query string) (server string, sinceReplay time.Duration, err error) {
	var id sql.NullString
	var seconds sql.NullInt64
	if err := conn.QueryRowContext(ctx, query).Scan(&id, &seconds); err != nil || !id.Valid {
		return "", 0, err
	}
	sum := sha256.Sum256([]byte(id.String))
	return base64.RawURLEncoding.EncodeToString(sum[:9]), time.Duration(seconds.Int64) * time.Second, nil
}
