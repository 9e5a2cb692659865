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
	"github.com/qiao-tx/qiao/internal/sqlerr"
	"github.com/qiao-tx/qiao/protocol/ext"
)

// An identity query returns the server's identity, or NULL if it is not the primary; the age in seconds of the last
// commit that it has replayed as a replica, if it knows; and what ext.Sighting.Files is made of, if it needs that.
//
// The timeline is that of the WAL, because the control file has it only after the next checkpoint. FOR UPDATE keeps
// proxies from asking a replica.
const (
	postgresIdentity = `SELECT CASE WHEN NOT pg_is_in_recovery() THEN system_identifier || ' ' || left(pg_walfile_name(pg_current_wal_lsn()), 8) END,
		extract(epoch FROM now() - pg_last_xact_replay_timestamp())::bigint, NULL FROM pg_catalog.pg_control_system()`
	mysqlIfPrimary  = "SELECT IF(CAST(@@read_only AS CHAR) IN ('0', 'OFF') AND NOT @@innodb_read_only, "
	mysqlIdentity   = mysqlIfPrimary + "@@server_uuid, NULL), NULL, NULL FOR UPDATE"
	mariaDBIdentity = mysqlIfPrimary + "@@global.server_id, NULL), NULL, CONCAT_WS(' ', @@hostname, @@datadir, @@global.gtid_slave_pos) FOR UPDATE"
)

// distributed matches the versions of databases in which many servers take writes.
var distributed = regexp.MustCompile(`(?i)tidb|oceanbase|vitess|tddl|shardingsphere`)

// The queries for ext.Sighting.Catalog and Cluster. They return NULL on a replica, which may have a name of its own.
const (
	postgresCatalog = `SELECT CASE WHEN NOT pg_is_in_recovery() THEN
		concat_ws(' ', extract(epoch FROM pg_postmaster_start_time()), current_database()) END FOR UPDATE`
	groupDatabase  = mysqlIfPrimary + "CONCAT_WS(' ', @@group_replication_group_name, DATABASE()), NULL) FOR UPDATE"
	galeraDatabase = mysqlIfPrimary + "CONCAT_WS(' ', @@wsrep_cluster_name, DATABASE()), NULL) FOR UPDATE"
	galeraState    = "SHOW GLOBAL STATUS LIKE 'wsrep_cluster_state_uuid'"
)

// topology holds the queries that identify a database on one kind of server or cluster.
type topology struct {
	// identity is empty for a database in which another server is no sign of a loss.
	identity string
	// readShared fills in the part of a sighting that the database's other names have too. It may be nil.
	readShared func(context.Context, *sql.Conn, *ext.Sighting) error
}

func topologyOf(ctx context.Context, conn *sql.Conn, d schema.Dialect) (topology, error) {
	if d == schema.PostgreSQL {
		return topology{identity: postgresIdentity, readShared: readCatalog}, nil
	}
	var version string
	if err := conn.QueryRowContext(ctx, "SELECT VERSION()").Scan(&version); err != nil {
		return topology{}, err
	}
	if distributed.MatchString(version) {
		return topology{}, nil
	}
	galera, err := readVariable(ctx, conn, "wsrep_on")
	switch {
	case err != nil:
		return topology{}, err
	case galera == "ON":
		return topology{readShared: readGalera}, nil
	case strings.Contains(version, "MariaDB"):
		return topology{identity: mariaDBIdentity}, nil
	}
	group, err := readVariable(ctx, conn, "group_replication_group_name")
	switch {
	case err != nil:
		return topology{}, err
	case group != "":
		return topology{readShared: readGroup}, nil
	}
	return topology{identity: mysqlIdentity}, nil
}

// readVariable returns a global variable of MySQL, or "" if the server lacks it or refuses the query. Only a transient
// failure is an error.
func readVariable(ctx context.Context, conn *sql.Conn, name string) (string, error) {
	var value string
	err := conn.QueryRowContext(ctx, "SHOW GLOBAL VARIABLES LIKE '"+name+"'").Scan(new(string), &value)
	if sqlerr.Transient(err) {
		return "", err
	}
	return value, nil
}

func readCatalog(ctx context.Context, conn *sql.Conn, seen *ext.Sighting) error {
	return readDigest(ctx, conn, postgresCatalog, "", &seen.Catalog)
}

func readGroup(ctx context.Context, conn *sql.Conn, seen *ext.Sighting) error {
	return readDigest(ctx, conn, groupDatabase, "", &seen.Cluster)
}

// readGalera adds the UUID of the cluster's history, because most clusters keep the default name.
func readGalera(ctx context.Context, conn *sql.Conn, seen *ext.Sighting) error {
	var name, uuid string
	if err := conn.QueryRowContext(ctx, galeraState).Scan(&name, &uuid); err != nil {
		return err
	}
	return readDigest(ctx, conn, galeraDatabase, uuid, &seen.Cluster)
}

// readDigest stores the digest of a prefix and a query's answer, or "" if the answer is NULL.
func readDigest(ctx context.Context, conn *sql.Conn, query, prefix string, into *string) error {
	var answer sql.NullString
	if err := conn.QueryRowContext(ctx, query).Scan(&answer); err != nil {
		return err
	}
	*into = ""
	if answer.Valid {
		*into = digest(prefix + answer.String)
	}
	return nil
}

// identify runs an identity query. The sighting has no Server if that is not the primary.
func identify(ctx context.Context, conn *sql.Conn, query string) (seen ext.Sighting, sinceReplay time.Duration, err error) {
	seen.At = time.Now()
	var id, files sql.NullString
	var seconds sql.NullInt64
	if err := conn.QueryRowContext(ctx, query).Scan(&id, &seconds, &files); err != nil || !id.Valid {
		return seen, 0, err
	}
	seen.Server = digest(id.String)
	if files.Valid {
		seen.Files = digest(files.String)
	}
	return seen, time.Duration(seconds.Int64) * time.Second, nil
}

func digest(text string) string {
	sum := sha256.Sum256([]byte(text))
	return base64.RawURLEncoding.EncodeToString(sum[:9])
}
