// Package shardproxy recognizes sharding proxies, through which a local transaction may span databases and is then not
// atomic.
//
// The probes need no privilege and change nothing. Other servers answer them with a syntax error, which means no
// proxy. So does mere success, with which some servers answer what they do not know.
package shardproxy

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/internal/sqlerr"
)

// Remedy ends every message about such a proxy.
const Remedy = "open each shard's own database, or behind Arana use TCC with fence.NewSharded; see docs/sharding.md"

// The names that Detect returns.
const (
	Arana          = "Arana"
	ShardingSphere = "ShardingSphere-Proxy"
	Vitess         = "Vitess"
)

// Querier is a *sql.DB, or a *sql.Conn outside of a transaction.
type Querier interface {
	QueryContext(ctx context.Context, query string, args ...any) (*sql.Rows, error)
	QueryRowContext(ctx context.Context, query string, args ...any) *sql.Row
}

// Detect returns the name of the sharding proxy that q is connected to, or "". Vitess counts only if the session's
// keyspace has several shards. An error means that the database may be sharded; the name then says what is known.
func Detect(ctx context.Context, q Querier, postgres bool) (proxy string, err error) {
	if postgres {
		return detectForPostgreSQL(ctx, q)
	}
	var version string
	versionErr := q.QueryRowContext(ctx, "SELECT VERSION()").Scan(&version)
	if strings.Contains(version, ShardingSphere) {
		return ShardingSphere, nil
	}
	// Arana passes VERSION() on to a shard, where it may fail. The empty name means the session's tenant.
	_, err = readColumns(ctx, q, "SHOW NODES FROM ``", "cluster")
	if err == nil {
		return Arana, nil
	}
	if sqlerr.Transient(err) {
		return "", fmt.Errorf("ask whether the server is Arana: %w", err)
	}
	if versionErr != nil {
		return "", fmt.Errorf("ask for the server's version: %w", versionErr)
	}
	return detectVitess(ctx, q, version)
}

func detectForPostgreSQL(ctx context.Context, q Querier) (string, error) {
	if isPostgreSQL(ctx, q) {
		return "", nil
	}
	// Here the version is the database's own. 5.1 cannot prepare this statement, and names its class in the error.
	_, err := readColumns(ctx, q, "SHOW SHARDING TABLE RULES", "actual_data_nodes")
	if err == nil || strings.Contains(err.Error(), "org.apache.shardingsphere.") {
		return ShardingSphere, nil
	}
	if sqlerr.Transient(err) {
		return "", fmt.Errorf("ask whether the server is %s: %w", ShardingSphere, err)
	}
	return "", nil
}

// isPostgreSQL spares a real server the probe, which it would log as an error. ShardingSphere-Proxy cannot parse nested
// comments, and its later versions answer SHOW themselves, with "" for this setting.
func isPostgreSQL(ctx context.Context, q Querier) bool {
	var size int
	return q.QueryRowContext(ctx, "SHOW /* /* */ */ block_size").Scan(&size) == nil && size > 0
}

// Warn logs a warning if a table is reached through a sharding proxy. That is no error, because it works as long as
// each transaction stays in the table's database.
func Warn(ctx context.Context, q Querier, postgres bool, table string) {
	if proxy, _ := Detect(ctx, q, postgres); proxy != "" { // SQLite fails the probes
		slog.WarnContext(ctx, "through a sharding proxy, rows of other shards can commit without their record in this table",
			"proxy", proxy, "table", table, "remedy", Remedy)
	}
}

var errNoColumn = errors.New("the answer lacks the expected column")

// readColumns returns some columns of a query's rows, as text.
func readColumns(ctx context.Context, q Querier, query string, names ...string) ([][]string, error) {
	rows, err := q.QueryContext(ctx, query)
	if err != nil {
		return nil, err
	}
	defer rows.Close()
	columns, err := rows.Columns()
	if err != nil {
		return nil, err
	}
	values, targets := make([]sql.NullString, len(names)), make([]any, len(columns))
	for i := range targets {
		targets[i] = new(any)
	}
	for i, name := range names {
		at := slices.Index(columns, name)
		if at < 0 {
			return nil, errNoColumn
		}
		targets[at] = &values[i]
	}
	var all [][]string
	for rows.Next() {
		if err := rows.Scan(targets...); err != nil {
			return nil, err
		}
		var row []string
		for _, value := range values {
			row = append(row, value.String)
		}
		all = append(all, row)
	}
	return all, rows.Err()
}
