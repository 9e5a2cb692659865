package xa

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/internal/aging"
)

// PostgreSQL refuses to prepare a transaction that has sent a notification. But a plain read, or a branch that has written
// nothing, commits without a prepare, which would deliver a stored function's notification before the global decision. So
// a statement whose functions may notify always runs in a branch that is prepared.

// Limits of notifyingFunctions.
const (
	functionTTL            = 15 * time.Minute
	functionsPerGeneration = 4096
)

// notifyingFunctions caches which functions may send a notification.
type notifyingFunctions struct {
	mu    sync.Mutex
	known aging.Map[sqlparse.Call, notifyingFunction]
}

type notifyingFunction struct {
	notifies bool
	readAt   time.Time
}

// mayNotify reports whether a statement calls a function that may send a notification.
func (r *Resource) mayNotify(ctx context.Context, s *session, query string) (bool, error) {
	if r.cfg.Dialect != schema.PostgreSQL {
		return false, nil
	}
	_, calls := sqlparse.Body(schema.PostgreSQL, query)
	cache := &r.notifying
	for _, call := range calls {
		cache.mu.Lock()
		f := cache.known.Get(call)
		cache.mu.Unlock()
		if time.Since(f.readAt) > functionTTL {
			notifies, err := r.tables.Notifies(ctx, s, call)
			if err != nil {
				return false, fmt.Errorf("find out what the function %s does: %w", call.Name, err)
			}
			f = notifyingFunction{notifies, time.Now()}
			cache.mu.Lock()
			cache.known.PutBounded(call, f, functionsPerGeneration)
			cache.mu.Unlock()
		}
		if f.notifies {
			return true, nil
		}
	}
	return false, nil
}

// holdNotifications must be called before a statement runs in the started transaction t. If the statement may notify, it gives
// the branch a transaction id, so that the branch is prepared. It refuses such a statement in a read-only transaction.
func (t *localTx) holdNotifications(ctx context.Context, st *statement) error {
	notifies, err := t.conn.res.mayNotify(ctx, t.conn.session, st.query)
	if !notifies {
		return err
	}
	if t.plain != nil {
		return sqlparse.Refuse("a function that may send a notification, in a read-only transaction inside a global one",
			"notify when it has committed, such as in a tm.Hook's AfterCommit")
	}
	return t.conn.session.exec(ctx, "SELECT txid_current()")
}
