package at

import (
	"context"
	"fmt"

	"github.com/qiao-tx/qiao/datasource/internal/connbudget"
	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/internal/shardproxy"
)

// checkShardingProxy refuses a sharding proxy, through which a change could commit without its undo record.
//
// It uses a separate connection instead of AT's pool. The proxy Arana cannot reset the session settings that the pool
// applies, and would then fail the statements of its other clients.
func (r *Resource) checkShardingProxy(ctx context.Context) error {
	detector, ok := r.source.Dialect.(dialect.ProxyDetector)
	if !ok {
		return nil
	}
	db := r.budget.OpenPool(r.connector, connbudget.Background)
	defer db.Close()
	conn, err := db.Conn(ctx)
	if err != nil {
		return fmt.Errorf("connect to the database: %w", err)
	}
	defer conn.Close()
	proxy, err := detector.ShardingProxy(ctx, conn)
	if err != nil {
		return fmt.Errorf("datasource: the database may be sharded, and a change could then commit without its undo record: %w", err)
	}
	if proxy == "" {
		return nil
	}
	return fmt.Errorf("datasource: the server is %s, which commits each shard separately, so a change could commit without its undo record: %s",
		proxy, shardproxy.Remedy)
}

// checkSharedLocks refuses a server that lacks the shared row locks that AT needs.
func (r *Resource) checkSharedLocks(ctx context.Context, s dialect.Session) error {
	checker, ok := r.source.Dialect.(dialect.LockChecker)
	if !ok {
		return nil
	}
	if err := checker.CheckSharedLocks(ctx, s); err != nil {
		return fmt.Errorf("datasource: %w", err)
	}
	return nil
}
