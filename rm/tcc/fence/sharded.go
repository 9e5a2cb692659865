package fence

import (
	"context"
	"crypto/rand"
	"database/sql"
	"database/sql/driver"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/qiao-tx/qiao/internal/backoff"
	"github.com/qiao-tx/qiao/internal/shardproxy"
	"github.com/qiao-tx/qiao/internal/sleep"
)

// shardColumn is the column by which Arana places the records of a sharded fence. A
// fence keeps one record for each branch, and writes it in the same local
// transaction as the action's changes, to recognize repeated and late calls.
const shardColumn = "shard_key"

var errNoShardKey = errors.New("the fence is sharded, and the call has no shard key: set ShardKey in the action, or use Fence.Shard")

// NewSharded returns a fence on a database behind the sharding proxy Arana. An empty table means DefaultTable.
//
// Arana commits each shard separately, so a record must lie on the shard of the rows that its action changes. The
// fence table therefore needs a column shard_key, and the same database rule and groups as businessTables, the tables
// that the actions change. NewSharded fails unless Arana confirms that. The DSN of db must have interpolateParams=true.
//
// Each call needs a shard key: see [Action].ShardKey and [Fence.Shard]. Its function must change only rows with that
// key, which the fence cannot check. docs/databases.md has an example.
func NewSharded(ctx context.Context, db *sql.DB, table string, businessTables ...string) (*Fence, error) {
	f, err := New(db, table)
	if err != nil {
		return nil, err
	}
	f.sharded = true
	if err := f.checkPlacement(withoutGlobalTx(ctx), businessTables); err != nil {
		return nil, fmt.Errorf("sharded fence: %w (see docs/databases.md)", err)
	}
	if err := f.checkInterpolation(withoutGlobalTx(ctx)); err != nil {
		return nil, fmt.Errorf("sharded fence: %w", err)
	}
	return f, nil
}

// checkPlacement returns an error unless Arana shards the fence table and all businessTables by the same rule.
func (f *Fence) checkPlacement(ctx context.Context, businessTables []string) error {
	if len(businessTables) == 0 {
		return errors.New("name the tables that the actions change")
	}
	var fencePlacement shardproxy.Placement
	for i, table := range append([]string{f.table}, businessTables...) {
		if !tableNamePattern.MatchString(table) || strings.Contains(table, ".") {
			return fmt.Errorf("table %q: want a plain name of letters, digits and _, without a schema", table)
		}
		placement, err := shardproxy.AranaPlacement(ctx, f.pool.DB, table)
		if err != nil {
			return err
		}
		if i == 0 { // the fence table itself
			fencePlacement = placement
		}
		switch {
		case fencePlacement.Column != shardColumn:
			return fmt.Errorf("table %s is sharded by %s: shard it by %s", table, fencePlacement.Column, shardColumn)
		case strings.Contains(placement.Column, ","):
			return fmt.Errorf("table %s is sharded by %s: the fence supports one column only", table, placement.Column)
		case !fencePlacement.SameShards(placement):
			return fmt.Errorf("a row of %s and its record could be on different shards: give %s the same db_rules expression and db_pattern; "+
				"it has %q on %v, and %s has %q on %v", table, f.table, fencePlacement.Expression, fencePlacement.Groups, table, placement.Expression, placement.Groups)
		}
	}
	return nil
}

// checkInterpolation returns an error if the driver uses prepared statements for queries with arguments. Arana prepares
// a new statement on the shard for each execution, and never closes it. The shard would eventually reach its limit, and
// refuse prepared statements from all programs.
func (f *Fence) checkInterpolation(ctx context.Context) error {
	conn, err := f.pool.DB.Conn(ctx)
	if err != nil {
		return err
	}
	defer conn.Close()
	return conn.Raw(func(raw any) error {
		if queryer, ok := raw.(driver.QueryerContext); ok {
			// Arana handles this query itself, so a broken connection to a shard cannot make it fail.
			rows, err := queryer.QueryContext(ctx, "SHOW DATABASES LIKE ?", []driver.NamedValue{{Ordinal: 1, Value: "%"}})
			if err == nil {
				return rows.Close()
			}
			if !errors.Is(err, driver.ErrSkip) { // ErrSkip means that the driver wants to prepare the statement
				return err
			}
		}
		return errors.New("add interpolateParams=true to the DSN, because Arana never closes the statements that it prepares on a shard")
	})
}

// Shard returns the fence to use for calls whose rows have the given shard key, which is an integer or a string. All
// phases of a branch must use the same key. If f does not come from NewSharded, Shard returns f, so the same program
// runs with and without Arana.
func (f *Fence) Shard(key any) *Fence {
	if !f.sharded {
		return f
	}
	return &Fence{pool: f.pool, table: f.table, calls: f.calls, sharded: true, shardKey: key}
}

// whereOnAllShards returns a WHERE clause for a condition that has no shard key. Arana refuses such a condition, so a
// sharded fence adds a "shard_key <> …" test that every record passes. Arana then sends the statement to all shards.
func (f *Fence) whereOnAllShards(condition string) string {
	if !f.sharded {
		return " WHERE " + condition
	}
	return " WHERE " + shardColumn + " <> 'no record has this key' AND (" + condition + ")"
}

// beginAttempts is the maximum number of attempts in beginOnShard. Each failed attempt makes Arana discard one broken
// connection from its pool.
const beginAttempts = 20

// beginOnShard begins a local transaction and tests Arana's connection to the shard. If the test fails, it retries.
//
// The test works around a bug in Arana 0.2.0, which returns a connection to its pool without reading the shard's
// response to ROLLBACK. The next transaction on that connection either fails, or receives the previous statement's
// response for each statement, and so may see a wrong count of changed rows.
func (f *Fence) beginOnShard(ctx context.Context) (*sql.Tx, error) {
	if f.shardKey == nil {
		return nil, errNoShardKey
	}
	for attempt := 1; ; attempt++ {
		tx, err := f.pool.DB.BeginTx(ctx, nil)
		if err != nil {
			return nil, err
		}
		err = f.checkEcho(ctx, tx)
		if err == nil {
			return tx, nil
		}
		_ = tx.Rollback() // it has changed nothing
		if attempt == beginAttempts {
			return nil, fmt.Errorf("test Arana's connection to the shard: %w", withMissingTableAdvice(err))
		}
		delay := backoff.Delay(attempt, time.Millisecond, 20*time.Millisecond)
		if sleepErr := sleep.For(ctx, delay); sleepErr != nil {
			return nil, fmt.Errorf("test Arana's connection to the shard: %w", withMissingTableAdvice(err))
		}
	}
}

// checkEcho makes the shard return a random string, which proves that the connection has no unread response. The query's
// condition can never be true, so the query reads no row and does not start the transaction's snapshot.
func (f *Fence) checkEcho(ctx context.Context, tx *sql.Tx) error {
	sent := rand.Text()
	var received string
	var count int
	query := "SELECT ? AS echo, COUNT(*) FROM " + f.table + " WHERE " + shardColumn + " = ? AND status = 0 AND status = 1"
	err := tx.QueryRowContext(ctx, query, sent, f.shardKey).Scan(&received, &count)
	wrongEcho := err == nil && received != sent
	if wrongEcho || errors.Is(err, sql.ErrNoRows) {
		return errors.New("it returned the answer of another statement")
	}
	return err
}
