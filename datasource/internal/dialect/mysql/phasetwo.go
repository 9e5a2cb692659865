package mysql

import (
	"context"
	"fmt"

	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/internal/ownsql"
)

// strictMode is the sql_mode of AT's internal sessions. It keeps a 0 in an AUTO_INCREMENT column, and lets dates such
// as 0000-00-00 be written back.
const strictMode = "'STRICT_ALL_TABLES,NO_AUTO_VALUE_ON_ZERO,ALLOW_INVALID_DATES'"

// SessionSetup returns a SET statement for AT's internal sessions. It gives them the
// character set utf8mb4 and a fixed sql_mode, whatever the DSN says. If synced is
// true, their reads also wait for the other nodes of a cluster; see probeSync.
func (d *Dialect) SessionSetup(synced bool) string {
	const setup = "SET character_set_client = utf8mb4, character_set_connection = utf8mb4, character_set_results = utf8mb4, " +
		"sql_mode = " + strictMode + ", sql_select_limit = 9223372036854775807, sql_safe_updates = 0"
	if synced {
		return setup + d.extraSettings + d.syncSettings
	}
	return setup + d.extraSettings
}

// probeAutocommit makes the statements of internal sessions commit by themselves, whatever the server's defaults are.
func (d *Dialect) probeAutocommit(ctx context.Context, s dialect.Session) {
	if unusual, _ := dialect.QueryText(ctx, s, "SELECT @@completion_type <> 'NO_CHAIN' OR @@autocommit = FALSE"); unusual != "1" {
		return
	}
	if _, err := s.Exec(ctx, "SET "+ownsql.MySQLSession); err == nil {
		d.extraSettings += ", " + ownsql.MySQLSession
	}
}

// probeSync finds the settings that make reads wait for the other nodes of a Galera cluster or a replication group.
// Without them, a rollback on a lagging node might not yet see the rollback of a later change to the same row. It would
// then skip the row, or report it as dirty.
func (d *Dialect) probeSync(ctx context.Context, s dialect.Session) {
	const consistency = "@@group_replication_consistency"
	// A server accepts only the setting for its own kind of cluster. On Galera, the
	// bits 7 make reads, updates, deletes and inserts wait. In a replication group,
	// only the two weakest levels of consistency are replaced.
	settings := []string{
		"wsrep_sync_wait = @@wsrep_sync_wait | 7",
		"group_replication_consistency = IF(" + consistency + " IN ('EVENTUAL', 'BEFORE_ON_PRIMARY_FAILOVER'), " +
			"IF(@@group_replication_single_primary_mode, 'BEFORE_ON_PRIMARY_FAILOVER', 'BEFORE'), " + consistency + ")",
	}
	for _, setting := range settings {
		if _, err := s.Exec(ctx, "SET "+setting); err == nil {
			d.syncSettings += ", " + setting
		}
	}
}

// RowTag returns an SQL expression that stands in for the key of a table without
// one. It is a checksum of the row's columns, because InnoDB does not expose its row
// IDs.
func (d *Dialect) RowTag(table *schema.Table) string {
	checksums := "''"
	for _, c := range table.Columns {
		if c.JDBCType != schema.JDBCOther && !c.Generated {
			checksums += ", COALESCE(CRC32(" + d.Quote(c.Name) + "), '')"
		}
	}
	return "LEFT(SHA2(CONCAT_WS(',', " + checksums + "), 256), 16)"
}

func (*Dialect) DeleteSome(table *schema.Table, where string, n int64) string {
	return fmt.Sprintf("DELETE FROM %s WHERE %s LIMIT %d", table.Quoted(schema.MySQL), where, n)
}

// probeIsolation selects READ COMMITTED for AT's internal sessions. At that level, phase two takes no gap locks and
// sees the current catalogue. A gap lock on undo_log would block the commits of
// phase one. Side connections, on which AT reads outside of the application's
// transaction, need the level too, to distinguish committed rows from uncommitted
// rows.
//
// The level is left unchanged if the server writes a statement-based binary log, which does not allow READ COMMITTED.
func (d *Dialect) probeIsolation(ctx context.Context, s dialect.Session) {
	allowed, _ := dialect.QueryText(ctx, s, "SELECT NOT @@log_bin OR @@binlog_format <> 'STATEMENT'")
	if allowed != "1" {
		return
	}
	for _, variable := range []string{"transaction_isolation", "tx_isolation"} {
		if d.trySetting(ctx, s, "SESSION "+variable+" = 'READ-COMMITTED'") {
			return
		}
	}
}
