package at

import (
	"context"
	"fmt"

	"github.com/qiao-tx/qiao/datasource/internal/connbudget"
	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/internal/shardproxy"
	"github.com/qiao-tx/qiao/internal/sqlerr"
	"github.com/qiao-tx/qiao/protocol"
)

// checkShardingProxy refuses, or warns about, a sharding proxy, through which a change could commit without its undo
// record.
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
		return r.refuseOrWarn(ctx, fmt.Errorf("the database may be sharded, and a change could then commit without its undo record: %w", err))
	}
	if proxy == "" {
		return nil
	}
	problem := fmt.Errorf("the server is %s, which commits each shard separately, so a change could commit without its undo record: %s",
		proxy, shardproxy.Remedy)
	// Vitess must still open for compatibility, unless the preset forbids it. Other
	// sharding proxies are always refused.
	if proxy == shardproxy.Vitess {
		return r.refuseOrWarn(ctx, problem)
	}
	return fmt.Errorf("datasource: %w", problem)
}

// checkSharedLocks refuses, or warns about, a server that lacks the shared row locks that AT needs.
func (r *Resource) checkSharedLocks(ctx context.Context, s dialect.Session) error {
	checker, ok := r.source.Dialect.(dialect.LockChecker)
	if !ok {
		return nil
	}
	if err := checker.CheckSharedLocks(ctx, s); err != nil {
		return r.refuseOrWarn(ctx, err)
	}
	return nil
}

// refuseOrWarn handles an unsafe server that must still open, for compatibility. It
// returns an error under preset 2, and otherwise logs a warning. A preset is a
// numbered set of safety checks, and preset 2 is recognized here by its check
// CommittedReads.
//
// An interrupted check is an error under every preset, because it may have missed a server that all presets refuse.
func (r *Resource) refuseOrWarn(ctx context.Context, problem error) error {
	if r.source.CommittedReads || ctx.Err() != nil || sqlerr.Transient(problem) {
		return fmt.Errorf("datasource: %w", problem)
	}
	r.source.Warnings.WarnContext(ctx, "AT may be unsafe on this server, and preset 2 refuses it",
		"resource", protocol.HideCredentials(r.cfg.ResourceID), "reason", problem)
	return nil
}
