package xa

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/internal/sleep"
	"github.com/qiao-tx/qiao/internal/sqlerr"
)

// Each open shared branch keeps a session, which the pool's limit does not count. When sessions are scarce, the oldest
// branch is prepared early, which frees its session. New work cannot wait for that branch's function instead: it has a
// connection of the pool, which the function may need. It waits only for statements and for phase two.

// sessionWait limits the wait for a session when the server refuses connections.
const sessionWait = 5 * time.Second

// openResources has each open *Resource of the process as a key.
var openResources sync.Map

// openSession returns a session for a connection.
func (r *Resource) openSession(ctx context.Context) (*session, error) {
	if s := r.reuseSession(ctx); s != nil {
		return s, nil
	}
	if r.isCrowded(ctx) {
		r.freeSession()
	}
	began := time.Now()
	expectsRoom := false
	for wait := pollInterval; ; {
		s, err := r.reuseOrConnect(ctx)
		if !sqlerr.TooManyConnections(err) {
			return s, err
		}
		if r.freeSession() {
			continue
		}
		expectsRoom = r.makeRoom() || expectsRoom || slices.ContainsFunc(r.sourcesOnServer(), (*Resource).hasBranches)
		if !expectsRoom || time.Since(began) > sessionWait || sleep.For(ctx, wait) != nil {
			return nil, err
		}
		wait = min(2*wait, sessionWait/20)
	}
}

// makeRoom closes one session that the process keeps on the server of r, and reports whether it could. If no session is
// unused, it prepares a branch early.
func (r *Resource) makeRoom() bool {
	sources := r.sourcesOnServer()
	return slices.ContainsFunc(sources, (*Resource).closeUnused) ||
		slices.ContainsFunc(sources, func(source *Resource) bool { return source.freeSession() && source.closeUnused() })
}

// sourcesOnServer returns the open data sources of the process that use the server of r, including r.
func (r *Resource) sourcesOnServer() (sources []*Resource) {
	for key := range openResources.Range {
		if source := key.(*Resource); source.budget.SharesServer(r.budget) {
			sources = append(sources, source)
		}
	}
	return sources
}

// closeUnused closes one unused session, and reports whether there was one.
func (r *Resource) closeUnused() bool {
	s := r.branches.takeUnused()
	if s != nil {
		_ = s.close() // the session is discarded anyway
	}
	return s != nil
}

// hasBranches reports whether any branch is in phase one or waits for phase two.
func (r *Resource) hasBranches() bool {
	r.branches.mu.Lock()
	defer r.branches.mu.Unlock()
	return len(r.branches.branches) > 0
}

// connectionLimitQueries return the number of connections that the server allows the user.
var connectionLimitQueries = map[schema.Dialect]string{
	schema.MySQL: "SELECT LEAST(@@max_connections, IF(@@max_user_connections > 0, @@max_user_connections, @@max_connections))",
	schema.PostgreSQL: "SELECT LEAST(current_setting('max_connections')::int, NULLIF(rolconnlimit, -1)) " +
		"FROM pg_catalog.pg_roles WHERE rolname = session_user",
}

// isCrowded reports whether the application has limited its pool, and the open branches have both reached that limit and
// taken half of the server's connections.
func (r *Resource) isCrowded(ctx context.Context) bool {
	db := r.poolWatch.DB.Load()
	if db == nil {
		return false
	}
	poolLimit := db.Stats().MaxOpenConnections
	if poolLimit <= 0 {
		return false
	}
	open := len(r.branches.openShared())
	if open < poolLimit {
		return false
	}
	if r.connectionLimit.Load() == 0 {
		var limit int32
		if r.pool.QueryRowContext(ctx, connectionLimitQueries[r.cfg.Dialect]).Scan(&limit) != nil {
			return false
		}
		r.connectionLimit.Store(limit)
	}
	return open >= int(r.connectionLimit.Load())/2
}

// freeSession prepares the oldest shared branch that nobody is using, and reports whether there was one. It does nothing
// if a prepared branch would keep its session.
func (r *Resource) freeSession() bool {
	if r.db.staysAttached() {
		return false
	}
	open := r.branches.openShared()
	slices.SortFunc(open, func(a, b *branch) int { return cmp.Compare(a.origin.Branch, b.origin.Branch) })
	return slices.ContainsFunc(open, func(b *branch) bool { return b.share.Load().prepareIfFree() })
}

// openShared returns the shared branches that stay open for further parts.
func (r *registry) openShared() (found []*branch) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, b := range r.branches {
		if s := b.share.Load(); s != nil && s.open.Load() == b.tx {
			found = append(found, b)
		}
	}
	return found
}

// prepareIfFree prepares the open branch, unless a part has the turn. It reports whether the branch has ended.
func (s *share) prepareIfFree() bool {
	s.mu.Lock()
	if s.holder != nil || s.open.Load() == nil {
		s.mu.Unlock()
		return false
	}
	p := s.giveTurn(false /* explicit */)
	s.mu.Unlock()

	ctx, cancel := cleanupContext(context.Background()) // The caller's context belongs to another transaction.
	defer cancel()
	_ = s.finishBranch(ctx) // the error is stored in s.lost
	s.endTurn(ctx, p)
	return true
}
