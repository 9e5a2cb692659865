// Package shardproxy detects whether a database connection leads to a sharding proxy: Arana, ShardingSphere-Proxy or
// Vitess. Through a sharding proxy, a local transaction may span several databases and is then not atomic. Qiao relies
// on that atomicity when it writes a record, such as an undo record or an outbox message, together with the
// application's rows. Start reading at [Detect].
//
// Detection uses probes: statements that only one kind of proxy understands. The probes need no privileges and change
// nothing. An ordinary server rejects a probe with a syntax error. Some servers instead report success for any
// statement that they do not know, so success counts as a proxy only if the result has the expected column.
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

// Remedy is the advice that ends every error message and warning about a sharding proxy.
const Remedy = "open each shard's own database, or behind Arana use TCC with fence.NewSharded; see docs/databases.md"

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

// Detect returns the name of the sharding proxy that q is connected to, or "" if there is none. Vitess is reported only
// if the session's keyspace has several shards.
//
// After an error, the caller must assume that the database may be sharded. The name is returned with the error if the
// proxy has already been identified.
func Detect(ctx context.Context, q Querier, postgres bool) (proxy string, err error) {
	if postgres {
		return detectForPostgreSQL(ctx, q)
	}
	var version string
	versionErr := q.QueryRowContext(ctx, "SELECT VERSION()").Scan(&version)
	if strings.Contains(version, ShardingSphere) {
		return ShardingSphere, nil
	}
	// Probe for Arana even if VERSION() has failed: Arana forwards VERSION() to a shard, where it may fail. The empty
	// name selects the session's tenant.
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
	// With PostgreSQL, the proxy reports the version of the database behind it, so a probe is needed.
	// ShardingSphere-Proxy 5.1 cannot prepare this statement, but its error message contains the name of one of its
	// Java classes.
	_, err := readColumns(ctx, q, "SHOW SHARDING TABLE RULES", "actual_data_nodes")
	if err == nil || strings.Contains(err.Error(), "org.apache.shardingsphere.") {
		return ShardingSphere, nil
	}
	if sqlerr.Transient(err) {
		return "", fmt.Errorf("ask whether the server is %s: %w", ShardingSphere, err)
	}
	return "", nil
}

// isPostgreSQL reports whether q is connected to a real PostgreSQL server. The check avoids sending the ShardingSphere
// probe to a real server, which would log it as an error.
//
// ShardingSphere-Proxy fails the check in one of two ways. Either it cannot parse the nested comment, or, in later
// versions, it handles SHOW itself and returns "" for this setting.
func isPostgreSQL(ctx context.Context, q Querier) bool {
	var size int
	return q.QueryRowContext(ctx, "SHOW /* /* */ */ block_size").Scan(&size) == nil && size > 0
}

// Warn logs a warning if one of Qiao's tables is accessed through a sharding proxy. This is not an error, because the
// setup works as long as each transaction stays in the database that contains the table.
func Warn(ctx context.Context, q Querier, postgres bool, table string) {
	if proxy, _ := Detect(ctx, q, postgres); proxy != "" { // the error is ignored, because SQLite fails the probes
		slog.WarnContext(ctx, "through a sharding proxy, rows of other shards can commit without their record in this table",
			"proxy", proxy, "table", table, "remedy", Remedy)
	}
}

var errNoColumn = errors.New("the answer lacks the expected column")

// readColumns runs a query and returns the named columns of every row, as text. It returns errNoColumn if the result
// lacks one of the columns.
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
	values := make([]sql.NullString, len(names))
	targets := make([]any, len(columns))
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
