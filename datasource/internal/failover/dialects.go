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

// This file has the queries by which a Watcher recognizes that another server has
// taken over a database. Their results go into a sighting (ext.Sighting), which
// records the primary server that was seen at a given time.
//
// Each identity query below returns one row with three columns:
//   - the server's identity, or NULL if the server is not the primary;
//   - the age in seconds of the last commit that the server replayed as a replica, or NULL if that is unknown;
//   - a second identity (ext.Sighting.Files), which changes on a promotion but not on a restart, or NULL if the
//     database does not need it.
//
// PostgreSQL's timeline is taken from the name of the current WAL file, because the control file shows a new timeline
// only after the next checkpoint. FOR UPDATE stops proxies from sending a query to a replica.
const (
	postgresIdentity = `SELECT CASE WHEN NOT pg_is_in_recovery() THEN system_identifier || ' ' || left(pg_walfile_name(pg_current_wal_lsn()), 8) END,
		extract(epoch FROM now() - pg_last_xact_replay_timestamp())::bigint, NULL FROM pg_catalog.pg_control_system()`
	mysqlIfPrimary  = "SELECT IF(CAST(@@read_only AS CHAR) IN ('0', 'OFF') AND NOT @@innodb_read_only, "
	mysqlIdentity   = mysqlIfPrimary + "@@server_uuid, NULL), NULL, NULL FOR UPDATE"
	mariaDBIdentity = mysqlIfPrimary + "@@global.server_id, NULL), NULL, CONCAT_WS(' ', @@hostname, @@datadir, @@global.gtid_slave_pos) FOR UPDATE"
)

// distributedVersion matches the version strings of distributed databases. Many of their servers accept writes, so a change of
// server is not a failover.
var distributedVersion = regexp.MustCompile(`(?i)tidb|oceanbase|vitess|tddl|shardingsphere`)

// The queries for ext.Sighting.Catalog and ext.Sighting.Cluster, which identify a
// database whatever address leads to it. They return NULL on a replica, because a
// replica may legitimately be registered under a resource name of its own.
const (
	postgresCatalog = `SELECT CASE WHEN NOT pg_is_in_recovery() THEN
		concat_ws(' ', extract(epoch FROM pg_postmaster_start_time()), current_database()) END FOR UPDATE`
	groupDatabase  = mysqlIfPrimary + "CONCAT_WS(' ', @@group_replication_group_name, DATABASE()), NULL) FOR UPDATE"
	galeraDatabase = mysqlIfPrimary + "CONCAT_WS(' ', @@wsrep_cluster_name, DATABASE()), NULL) FOR UPDATE"
	galeraState    = "SHOW GLOBAL STATUS LIKE 'wsrep_cluster_state_uuid'"
)

// topology holds the queries that identify a database on one kind of server or cluster.
type topology struct {
	// identity is the identity query. It is empty for clusters, where reaching a different server does not suggest lost
	// commits.
	identity string
	// readClusterOrCatalog sets the Catalog or Cluster field of a sighting. These fields are equal for all resource
	// names that lead to the same database. The function may be nil.
	readClusterOrCatalog func(context.Context, *sql.Conn, *ext.Sighting) error
}

// topologyOf detects the kind of server or cluster behind conn, and returns the queries for it.
func topologyOf(ctx context.Context, conn *sql.Conn, d schema.Dialect) (topology, error) {
	if d == schema.PostgreSQL {
		return topology{identity: postgresIdentity, readClusterOrCatalog: readCatalog}, nil
	}
	var version string
	if err := conn.QueryRowContext(ctx, "SELECT VERSION()").Scan(&version); err != nil {
		return topology{}, err
	}
	if distributedVersion.MatchString(version) {
		return topology{}, nil
	}
	galera, err := readVariable(ctx, conn, "wsrep_on")
	switch {
	case err != nil:
		return topology{}, err
	case galera == "ON":
		return topology{readClusterOrCatalog: readGalera}, nil
	case strings.Contains(version, "MariaDB"):
		return topology{identity: mariaDBIdentity}, nil
	}
	group, err := readVariable(ctx, conn, "group_replication_group_name")
	switch {
	case err != nil:
		return topology{}, err
	case group != "":
		return topology{readClusterOrCatalog: readGroup}, nil
	}
	return topology{identity: mysqlIdentity}, nil
}

// readVariable returns a global variable of MySQL, or "" if the server lacks the variable or rejects the query. It
// returns an error only for a transient failure.
func readVariable(ctx context.Context, conn *sql.Conn, name string) (string, error) {
	var value string
	err := conn.QueryRowContext(ctx, "SHOW GLOBAL VARIABLES LIKE '"+name+"'").Scan(new(string), &value)
	if sqlerr.Transient(err) {
		return "", err
	}
	return value, nil
}

// readCatalog sets seen.Catalog on PostgreSQL.
func readCatalog(ctx context.Context, conn *sql.Conn, seen *ext.Sighting) error {
	return readDigest(ctx, conn, postgresCatalog, "", &seen.Catalog)
}

// readGroup sets seen.Cluster on a member of a MySQL replication group.
func readGroup(ctx context.Context, conn *sql.Conn, seen *ext.Sighting) error {
	return readDigest(ctx, conn, groupDatabase, "", &seen.Cluster)
}

// readGalera sets seen.Cluster on a Galera node. It includes the cluster's state UUID, because most clusters keep the
// default cluster name.
func readGalera(ctx context.Context, conn *sql.Conn, seen *ext.Sighting) error {
	var name, uuid string
	if err := conn.QueryRowContext(ctx, galeraState).Scan(&name, &uuid); err != nil {
		return err
	}
	return readDigest(ctx, conn, galeraDatabase, uuid, &seen.Cluster)
}

// readDigest runs a query for one value, and stores the digest of prefix and that value in *into. It stores "" if the
// value is NULL.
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

// identify runs an identity query. seen.Server is empty if the server is not the primary. sinceReplay is the age of the
// last commit that the server replayed as a replica, or 0 if that is unknown.
func identify(ctx context.Context, conn *sql.Conn, query string) (seen ext.Sighting, sinceReplay time.Duration, err error) {
	seen.At = time.Now()
	var id, files sql.NullString
	var seconds sql.NullInt64
	if err := conn.QueryRowContext(ctx, query).Scan(&id, &seconds, &files); err != nil {
		return seen, 0, err
	}
	if !id.Valid { // the server is not the primary
		return seen, 0, nil
	}
	seen.Server = digest(id.String)
	if files.Valid {
		seen.Files = digest(files.String)
	}
	return seen, time.Duration(seconds.Int64) * time.Second, nil
}

// digest returns a short hash of text.
func digest(text string) string {
	const digestBytes = 9 // 12 characters in Base64
	sum := sha256.Sum256([]byte(text))
	return base64.RawURLEncoding.EncodeToString(sum[:digestBytes])
}
