package pipeline

import (
	"context"
	"database/sql/driver"
	"errors"
	"strings"
	"sync"
	"time"

	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/wrap"
)

// MySQL's max_prepared_stmt_count limits the total number of prepared statements of all clients. Caching a prepared
// statement only saves time, and must not make other programs fail. So connections cache statements only while the
// server has plenty of room:
//   - Below half of the limit, they may cache more statements.
//   - Above three quarters, each connection releases its cached statements before it runs its next statement.

const (
	// recountAfter is how long a count of the server's prepared statements stays valid.
	recountAfter = time.Second
	// maxCredit is the number of statements that a data source may add to its caches before it must count again.
	maxCredit = 16

	errTooManyStatements = 1461
)

// statementQuota tracks how much room the server has for prepared statements. All connections of a connector share one
// quota.
type statementQuota struct {
	mu sync.Mutex
	// known is false until the query for the server's count has succeeded once. Behind some proxies it never does.
	known bool
	// maxSlots is the maximum number of slots in each connection's preparedCache.
	maxSlots int
	// credit is the number of statements that may still be added before the next count.
	credit int
	// nearLimit is true if connections must release their cached statements.
	nearLimit bool
	// recountAt is the time at which the latest count expires.
	recountAt time.Time
}

// statementCount holds the server's Prepared_stmt_count, max_prepared_stmt_count and max_connections.
type statementCount struct{ used, limit, maxConnections int }

// update recomputes the quota from a new count of the server's prepared statements.
func (q *statementQuota) update(c statementCount, now time.Time) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.known = true
	// An idle connection cannot release its statements. So half of the limit must stay free even if all of the server's
	// connections are idle Qiao connections with full caches. max_connections is capped at 1,000 here, because a higher
	// setting says little about the real number of connections.
	connections := min(max(c.maxConnections, 1), 1000)
	q.maxSlots = min(c.limit/2/connections, maxCacheSlots)
	roomBelowHalf := max(c.limit/2-c.used, 0)
	q.credit = min(roomBelowHalf, maxCredit)
	q.nearLimit = c.used >= c.limit/4*3
	q.recountAt = now.Add(recountAfter)
}

// claimRecount reports whether the caller must count the server's statements now. At most one caller gets true each
// time the count expires. A connection needs no new count if it holds no statements and the quota still has credit.
func (q *statementQuota) claimRecount(holdsStatements bool, now time.Time) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	if !q.known || now.Before(q.recountAt) {
		return false
	}
	if !holdsStatements && q.credit > 0 {
		return false
	}
	q.recountAt = now.Add(recountAfter)
	return true
}

// takeCredit uses up one credit, and returns false if none is left. q.mu must be held.
func (q *statementQuota) takeCredit() bool {
	if q.credit == 0 {
		return false
	}
	q.credit--
	if q.credit == 0 {
		q.recountAt = time.Time{} // The count expires now, so that a new count can grant more credit.
	}
	return true
}

// takeSlot reports whether a connection that has the given number of slots may add another, and uses up one credit if
// so.
func (q *statementQuota) takeSlot(slots int) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return slots < q.maxSlots && q.takeCredit()
}

// markNearLimit makes all connections release their statements, at least until the next count.
func (q *statementQuota) markNearLimit(now time.Time) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.credit = 0
	q.nearLimit = q.known // If no count ever succeeds, nothing would clear the flag again.
	q.recountAt = now.Add(recountAfter)
}

func (q *statementQuota) isNearLimit() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.nearLimit
}

// Rationer is a MySQL connection that can apply its quota of prepared statements to a cache that its caller owns. The
// adapter for database/sql uses it for the statements that it prepares through the driver.
type Rationer interface {
	// Ration registers the cache, so that the connection can clear it when the server nears its limit.
	Ration(StatementCache)
	// ReviewQuota clears the cache if the server is near its limit. Call it before using the cache for a query.
	ReviewQuota(ctx context.Context, query string)
	// MayGrow reports whether one more statement may be added to the cache, and counts that statement against the
	// quota.
	MayGrow() bool
}

// StatementCache is a cache of statements that were prepared through the driver, in MySQL's binary protocol.
type StatementCache interface {
	HasStatements() bool
	CloseStatements()
}

var _ Rationer = (*scriptConn)(nil)

func (c *scriptConn) Ration(cache StatementCache) { c.callerCache = cache }

func (c *scriptConn) MayGrow() bool {
	q := c.prepared.quota
	q.mu.Lock()
	defer q.mu.Unlock()
	return !q.known || q.takeCredit() // Without a count from the server, the caller's cache is not limited.
}

func (c *scriptConn) ReviewQuota(ctx context.Context, query string) {
	if !readsPreviousStatementState(query) {
		c.reviewQuota(ctx)
	}
}

// readsPreviousStatementState reports whether a query may ask about the previous statement, as FOUND_ROWS() does. ReviewQuota
// must not send statements of its own before that query, because they would change its result.
func readsPreviousStatementState(query string) bool {
	upper := strings.ToUpper(query)
	return strings.Contains(upper, "FOUND_ROWS") || strings.Contains(upper, "WARNING_COUNT") || strings.Contains(upper, "ERROR_COUNT")
}

// reviewQuota refreshes the quota if it has expired, and releases the connection's cached statements if the server is
// near its limit.
func (c *scriptConn) reviewQuota(ctx context.Context) {
	q := c.prepared.quota
	holdsStatements := len(c.prepared.slots) > 0 || (c.callerCache != nil && c.callerCache.HasStatements())
	if q.claimRecount(holdsStatements, time.Now()) {
		c.countStatements(ctx)
	}
	if holdsStatements && q.isNearLimit() {
		c.releaseStatements(ctx)
	}
}

// countStatements reads the server's count of prepared statements, and updates the quota. If that fails, it assumes
// that the server is near its limit. It returns no error, because the next use of a broken connection reports one.
func (c *scriptConn) countStatements(ctx context.Context) {
	count, err := c.queryStatementCount(ctx)
	if err != nil {
		c.prepared.quota.markNearLimit(time.Now())
		return
	}
	c.prepared.quota.update(count, time.Now())
}

func (c *scriptConn) queryStatementCount(ctx context.Context) (statementCount, error) {
	const queries = "SHOW GLOBAL STATUS LIKE 'Prepared_stmt_count'; SELECT @@max_prepared_stmt_count, @@max_connections LIMIT 1"
	answers, err := c.queryResultSets(ctx, queries, nil, 2, readAll)
	if err != nil {
		return statementCount{}, err
	}
	if len(answers[0]) == 0 || len(answers[1]) == 0 {
		return statementCount{}, errTruncated
	}
	used, usedErr := dialect.Int(answers[0][0][1])
	limit, limitErr := dialect.Int(answers[1][0][0])
	connections, connectionsErr := dialect.Int(answers[1][0][1])
	count := statementCount{used: int(used), limit: int(limit), maxConnections: int(connections)}
	return count, errors.Join(usedErr, limitErr, connectionsErr)
}

// releaseStatements deallocates the statements of both the connection's own cache and the caller's cache.
func (c *scriptConn) releaseStatements(ctx context.Context) {
	for slot := range c.prepared.slots {
		// Send each DEALLOCATE separately. The server does not know a slot whose PREPARE has failed, and that error
		// would abort the rest of a script.
		_ = c.End(ctx, "DEALLOCATE PREPARE "+slotName(slot))
	}
	c.prepared.slots = nil
	if c.callerCache != nil {
		c.callerCache.CloseStatements()
	}
}

// releaseIfAtLimit reports whether err means that the server has reached its limit of prepared statements. If so, it releases
// the connection's cached statements, so that the caller can retry.
func (c *scriptConn) releaseIfAtLimit(ctx context.Context, err error) bool {
	if wrap.MySQLNumber(err) != errTooManyStatements {
		return false
	}
	c.prepared.quota.markNearLimit(time.Now())
	c.releaseStatements(ctx)
	return true
}

// PrepareContext prepares a statement. If the server is at its limit, it releases the cached statements and tries
// again, so that the cache never causes a statement to fail.
func (c *scriptConn) PrepareContext(ctx context.Context, query string) (driver.Stmt, error) {
	s, err := c.mysqlConn.PrepareContext(ctx, query)
	if c.releaseIfAtLimit(ctx, err) {
		return c.mysqlConn.PrepareContext(ctx, query)
	}
	return s, err
}
