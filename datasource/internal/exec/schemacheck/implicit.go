package schemacheck

import (
	"context"
	"fmt"
	"hash/maphash"
	"sync"
	"sync/atomic"
	"time"

	"github.com/qiao-tx/qiao/datasource/internal/exec/session"
	"github.com/qiao-tx/qiao/datasource/meta"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/internal/aging"
)

// implicitCache holds the results of ImplicitReaders for functionTTL, by the hash of a text and of its skeleton.
type implicitCache struct {
	mu    sync.Mutex
	known aging.Map[uint64, implicitReaders]
	// listed is the latest list of the database.
	listed atomic.Pointer[implicitList]
}

type implicitList struct {
	meta.ImplicitCalls
	readAt time.Time
}

// list reads the database's list at most once in each call of the application.
func (c *implicitCache) list(ctx context.Context, s *session.Session, conn meta.Queryer) (meta.ImplicitCalls, error) {
	if listed := c.listed.Load(); listed != nil && listed.readAt.After(s.CallBegan) {
		return listed.ImplicitCalls, nil
	}
	now := time.Now()
	calls, err := meta.ReadImplicitCalls(ctx, conn, s.Dialect.ID())
	if err == nil {
		c.listed.Store(&implicitList{calls, now})
	}
	return calls, err
}

type implicitReaders struct {
	calls  []sqlparse.Call
	readAt time.Time
}

func (c *implicitCache) get(text string) (_ implicitReaders, found bool) {
	key := maphash.String(querySeed, text)
	c.mu.Lock()
	defer c.mu.Unlock()
	cached := c.known.Get(key)
	return cached, !cached.readAt.IsZero() && time.Since(cached.readAt) < functionTTL
}

func (c *implicitCache) put(text string, readers implicitReaders) {
	key := maphash.String(querySeed, text)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.known.PutBounded(key, readers, readChecksPerGeneration)
}

func (c *implicitCache) clear() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.known = aging.Map[uint64, implicitReaders]{}
	c.listed.Store(nil)
}

// ImplicitReaders returns the functions that may read tables, and that a text may call without naming them, as through an
// operator. A new text may follow a migration, so conn is asked for each, unless only its values are new.
func (c *Cache) ImplicitReaders(ctx context.Context, s *session.Session, conn meta.Queryer, text string) ([]sqlparse.Call, error) {
	d := s.Dialect.ID()
	if !meta.CallsImplicitly(d) || !s.Source.ProtectsReads() {
		return nil, nil
	}
	readers, found := c.implicit.get(text)
	if found {
		return readers.calls, nil
	}
	skeleton := sqlparse.Skeleton(d, s.QuoteMode(), text)
	readers, found = c.implicit.get(skeleton)
	if !found {
		all, err := c.implicit.list(ctx, s, conn)
		if err != nil {
			return nil, fmt.Errorf("list the functions behind operators and casts: %w", err)
		}
		calls, err := meta.Readers(ctx, conn, d, all.In(skeleton))
		if err != nil {
			return nil, fmt.Errorf("find out what the functions behind operators and casts read: %w", err)
		}
		readers = implicitReaders{calls, time.Now()}
		c.implicit.put(skeleton, readers)
	}
	c.implicit.put(text, readers)
	return readers.calls, nil
}
