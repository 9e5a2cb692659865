package dbcheck

import (
	"cmp"
	"context"
	"database/sql"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/wrap"
)

// losesPartSuffix is the common ending of the findings about durability.
const losesPartSuffix = " can lose this database's part of committed transactions"

// Durability looks for settings of PostgreSQL, MySQL or MariaDB under which an acknowledged commit can be lost.
func Durability(ctx context.Context, db *sql.DB, d schema.Dialect) ([]Finding, error) {
	if d == schema.PostgreSQL {
		return postgresDurability(ctx, db)
	}
	return mysqlDurability(ctx, db)
}

// unsyncedFinding returns the finding for a setting under which commits are not flushed to disk.
func unsyncedFinding(setting, actual, want string) Finding {
	return Finding{Found: setting + " is " + actual + ", so a crash" + losesPartSuffix, Remedy: "set " + setting + " to " + want}
}

// asyncReplicasFinding returns the finding for replicas that a commit does not wait for.
func asyncReplicasFinding(replicas int, remedy string) Finding {
	return Finding{Found: fmt.Sprintf("it has asynchronous replicas (%d), and a fail-over to one", replicas) + losesPartSuffix, Remedy: remedy}
}

// replicasUnknownFinding returns the finding for a replication setup that could not be inspected.
func replicasUnknownFinding(why string) Finding {
	return Finding{
		Found:  "it is unknown whether commits wait for all replicas: " + why,
		Remedy: "run this again with the primary and the database's administrator in --dsn",
	}
}

// postgresDurabilityQuery queries PostgreSQL's durability settings and counts its replicas. Logical subscribers and base
// backups are not counted, but the slot of a disconnected replica is. The last column counts replicas whose state is
// hidden: every user can see the rows of pg_stat_replication, but only a privileged user sees their states.
const postgresDurabilityQuery = `SELECT current_setting('fsync'), current_setting('synchronous_commit'),
		current_setting('synchronous_standby_names'), pg_is_in_recovery(),
		count(*) + (SELECT count(*) FROM pg_replication_slots WHERE slot_type = 'physical' AND NOT active),
		count(*) FILTER (WHERE sync_state IN ('sync', 'quorum')), count(*) FILTER (WHERE sync_state IS NULL)
	FROM pg_stat_replication AS r WHERE application_name <> 'pg_basebackup'
		AND NOT EXISTS (SELECT FROM pg_replication_slots WHERE active_pid = r.pid AND slot_type = 'logical')`

func postgresDurability(ctx context.Context, db *sql.DB) (findings []Finding, err error) {
	var fsync, commit, standbys string
	var recovering bool
	var replicas, synchronous, hidden int
	err = db.QueryRowContext(ctx, postgresDurabilityQuery).Scan(&fsync, &commit, &standbys, &recovering, &replicas, &synchronous, &hidden)
	if err != nil {
		return nil, err
	}
	if fsync == "off" {
		findings = append(findings, unsyncedFinding("fsync", fsync, "on"))
	}
	if commit == "off" {
		findings = append(findings, unsyncedFinding("synchronous_commit", commit, "on"))
	}
	switch {
	case recovering:
		findings = append(findings, replicasUnknownFinding("a replica has answered"))
	// No commit waits for any replica if no standby is named, or if
	// synchronous_commit does not wait for standbys.
	case replicas > 0 && (standbys == "" || commit == "off" || commit == "local"):
		findings = append(findings, asyncReplicasFinding(replicas, "set synchronous_standby_names, and keep synchronous_commit on"))
	case hidden > 0:
		findings = append(findings, replicasUnknownFinding("synchronous_standby_names is set, but this user does not see whom it matches"))
	case replicas > synchronous:
		findings = append(findings, asyncReplicasFinding(replicas-synchronous, "let only a synchronous replica take over"))
	}
	return findings, nil
}

func mysqlDurability(ctx context.Context, db *sql.DB) (findings []Finding, err error) {
	variables := make(map[string]string)
	for _, show := range []string{"SHOW GLOBAL VARIABLES", "SHOW GLOBAL STATUS LIKE 'Rpl_semi_sync%'"} {
		rows, err := queryAll(ctx, db, show)
		if err != nil {
			return nil, err
		}
		for _, row := range rows {
			name := strings.ToLower(fmt.Sprintf("%s", row[0]))
			value, _ := row[1].([]byte)
			// Older servers and MariaDB write "master" in these names, where newer MySQL servers write "source".
			variables[strings.Replace(name, "_master_", "_source_", 1)] = string(value)
		}
	}
	if flush := variables["innodb_flush_log_at_trx_commit"]; flush == "0" || flush == "2" {
		findings = append(findings, unsyncedFinding("innodb_flush_log_at_trx_commit", flush, "1"))
	}
	if variables["log_bin"] == "OFF" { // without a binary log there can be no replicas
		return findings, nil
	}
	if variables["sync_binlog"] != "1" {
		findings = append(findings, unsyncedFinding("sync_binlog", cmp.Or(variables["sync_binlog"], "unknown"), "1"))
	}
	// These statements do not list the members of a Galera cluster or a replication
	// group. Older servers and MariaDB may know only the second statement. An error
	// is reported as a finding at the end of the function.
	replicas, err := queryAll(ctx, db, "SHOW REPLICAS")
	if wrap.MySQLNumber(err) == mysqlSyntaxError {
		replicas, err = queryAll(ctx, db, "SHOW SLAVE HOSTS")
	}
	synchronous := 0
	if variables["rpl_semi_sync_source_status"] == "ON" {
		synchronous, _ = strconv.Atoi(variables["rpl_semi_sync_source_clients"])
		if ms, err := strconv.ParseInt(variables["rpl_semi_sync_source_timeout"], 10, 64); err == nil && ms < time.Hour.Milliseconds() {
			findings = append(findings, Finding{
				Found:  fmt.Sprintf("replication becomes asynchronous when replicas are silent for %d ms, and then a fail-over", ms) + losesPartSuffix,
				Remedy: "set rpl_semi_sync_source_timeout (MariaDB: rpl_semi_sync_master_timeout) to hours",
			})
		}
	}
	if err != nil {
		findings = append(findings, replicasUnknownFinding(err.Error()))
	} else if len(replicas) > synchronous {
		findings = append(findings, asyncReplicasFinding(len(replicas)-synchronous, "use semi-synchronous replication for every replica that may take over"))
	}
	return findings, nil
}

const mysqlSyntaxError = 1064

func queryAll(ctx context.Context, db *sql.DB, query string) ([][]any, error) {
	rows, err := db.QueryContext(ctx, query)
	if err != nil {
		return nil, err
	}
	return wrap.ScanAll(rows)
}
