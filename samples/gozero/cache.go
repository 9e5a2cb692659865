package main

import (
	"context"
	"database/sql"

	"github.com/zeromicro/go-zero/core/stores/redis"
	"github.com/zeromicro/go-zero/core/stores/sqlc"
	"github.com/zeromicro/go-zero/core/stores/sqlx"

	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/rm"
	"github.com/qiao-tx/qiao/rm/tcc"
)

// cachedConn replaces sqlc.CachedConn in a model whose table is written in AT mode.
//
// A rollback restores rows directly in the database, bypassing the model. So a value that a reader cached before the
// rollback would stay in the cache until it expires.
//
// To prevent that, cachedConn registers a TCC branch before each write, and the branch's Cancel deletes the cache keys.
// Branches roll back in reverse order, so Cancel runs after the rows are restored. If it fails, the coordinator retries
// it in any process of the service.
type cachedConn struct {
	sqlc.CachedConn
	db    sqlx.SqlConn
	evict *tcc.Handle[eviction]
}

type eviction struct{ Keys []string }

// newCachedConn registers the TCC action that evicts keys, and returns the connection. Call it once at startup, with
// the same name in all processes that share the cache.
func newCachedConn(ctx context.Context, c rm.Coordinator, name string, db sqlx.SqlConn, rds *redis.Redis) (cachedConn, error) {
	nothing := func(context.Context, eviction) error { return nil }
	evict, err := tcc.Register(ctx, c, tcc.Action[eviction]{
		Name: name, Try: nothing, Confirm: nothing,
		Cancel: func(ctx context.Context, e eviction) error {
			for _, key := range e.Keys { // one by one, because Redis Cluster may keep them in different slots
				if _, err := rds.DelCtx(ctx, key); err != nil { // DelCacheCtx would hide the error
					return err
				}
			}
			return nil
		},
	})
	return cachedConn{sqlc.NewNodeConn(db, rds), db, evict}, err
}

// ExecCtx executes a write and deletes the cache keys. In AT mode, it also arranges for the keys to be deleted again
// after a rollback.
func (c cachedConn) ExecCtx(ctx context.Context, exec sqlc.ExecCtxFn, keys ...string) (sql.Result, error) {
	if xid.ActiveType(ctx) == xid.TypeAT {
		if err := c.evict.Try(ctx, eviction{keys}); err != nil {
			return nil, err
		}
	}
	return c.CachedConn.ExecCtx(ctx, exec, keys...)
}

// QueryRowCtx reads a row by its cache key. In a global transaction it bypasses the cache, because the transaction
// could otherwise read a stale row between another transaction's rollback and the eviction.
func (c cachedConn) QueryRowCtx(ctx context.Context, v any, key string, query sqlc.QueryCtxFn) error {
	if xid.FromContext(ctx) != "" {
		return query(ctx, c.db, v)
	}
	return c.CachedConn.QueryRowCtx(ctx, v, key, query)
}

// QueryRowIndexCtx reads a row by a unique index. Like QueryRowCtx, it bypasses the cache in a global transaction.
func (c cachedConn) QueryRowIndexCtx(ctx context.Context, v any, key string, keyer func(primary any) string,
	byIndex sqlc.IndexQueryCtxFn, byPrimary sqlc.PrimaryQueryCtxFn) error {
	if xid.FromContext(ctx) != "" {
		_, err := byIndex(ctx, c.db, v)
		return err
	}
	return c.CachedConn.QueryRowIndexCtx(ctx, v, key, keyer, byIndex, byPrimary)
}

// WithSession returns the connection for use inside of TransactCtx.
func (c cachedConn) WithSession(session sqlx.Session) cachedConn {
	return cachedConn{c.CachedConn.WithSession(session), sqlx.NewSqlConnFromSession(session), c.evict}
}
