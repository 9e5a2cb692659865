package sidepool

import (
	"context"
	"database/sql/driver"
	"errors"
	"fmt"
	"time"

	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/internal/sqlerr"
)

// ErrUnavailable means that Try could not get a connection. If the read was only a hint, the caller may skip it. If
// correctness depends on the read, the caller must use its own connection, assume the worst, or fail.
var ErrUnavailable = errors.New("no second connection to the database is available")

const (
	// sessionWait is how long Try normally waits for a connection.
	sessionWait = 250 * time.Millisecond
	// connectWait is how long Try waits at most while connections are being opened.
	connectWait = 2 * time.Second
	// suspensionPeriod is how long Try fails immediately after such a timeout. It is much longer than sessionWait, so that
	// callers spend only a small share of their time waiting.
	suspensionPeriod = 20 * sessionWait
	// abandonedWait is the timeout of a connection request that continues in the background after Try has given up.
	abandonedWait = time.Minute
)

// Try is like InTransaction, but is for callers that already hold another connection. A connection pooler or the server
// may have no further session available until the caller's connection is released, so a long wait could deadlock.
//
// Try therefore waits only briefly, and then returns ErrUnavailable. It also acts as a circuit breaker: after a
// timeout, it suspends the pool, and further calls fail immediately for a while.
func (p *Pool) Try(ctx context.Context, work func(dialect.Session) error) error {
	if p.Suspended() {
		return ErrUnavailable
	}
	// On a timeout, the request is left running in the background instead of being cancelled, because some drivers
	// block until the server responds to a cancellation.
	ready := make(chan dialect.Session, 1) // delivers the session once its transaction has begun
	outcome := make(chan error, 1)         // delivers the result of work, and is closed when Try returns
	ended := make(chan error, 1)           // delivers the result of InTransaction
	defer close(outcome)
	go func() {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), abandonedWait)
		defer cancel()
		stopWatching := p.afterClose(cancel)
		defer stopWatching()
		ended <- p.InTransaction(ctx, func(s dialect.Session) error {
			ready <- s
			return <-outcome
		})
	}()

	// Wait in steps of sessionWait. After each step, continue only if the pool is
	// still opening a connection, and only up to limit.
	limit := connectWait
	if deadline, ok := ctx.Deadline(); ok { // Leave half of the caller's remaining time for its own work.
		limit = min(limit, max(time.Until(deadline)/2, sessionWait/10))
	}
	began := time.Now()
	for {
		select {
		case s := <-ready:
			p.failedWaitTime.Store(0)
			outcome <- work(s)
			select {
			case err := <-ended:
				return err
			case <-ctx.Done():
				return ctx.Err()
			}
		case err := <-ended:
			if sqlerr.TooManyConnections(err) {
				p.suspend()
			}
			return fmt.Errorf("%w: %w", ErrUnavailable, err)
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(min(sessionWait, limit-time.Since(began))):
		}
		waited := time.Since(began)
		if len(ready) > 0 {
			continue // The session has just arrived.
		}
		if !p.Connecting() || waited >= limit {
			p.recordFailedWait(waited)
			return ErrUnavailable
		}
	}
}

// recordFailedWait records that Try has waited without getting a connection, and
// decides whether to suspend the pool. It suspends the pool at once if the wait has
// lasted a full sessionWait and no connection is being opened. Other waits, such as
// a wait that the caller's deadline cut short, say little about the server. They
// suspend the pool only if they add up to connectWait without a success in between.
func (p *Pool) recordFailedWait(waited time.Duration) {
	overdue := waited >= sessionWait && !p.Connecting()
	wasted := time.Duration(p.failedWaitTime.Add(int64(waited)))
	if overdue || wasted >= connectWait {
		p.suspend()
	}
}

// Suspended reports whether the circuit breaker is open, in which case the pool should not be used. It also ends a
// suspension that has expired.
func (p *Pool) Suspended() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.resumeAt.IsZero() && time.Now().After(p.resumeAt) {
		p.resumeAt = time.Time{}
		p.KeepNoIdle(false)
	}
	return !p.resumeAt.IsZero()
}

// suspend opens the circuit breaker, and makes the pool close its idle connections.
func (p *Pool) suspend() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.resumeAt = time.Now().Add(suspensionPeriod)
	p.failedWaitTime.Store(0)
	p.KeepNoIdle(true)
}

// YieldTo opens a connection through c that has priority over this pool's connections. If the server has reached its
// connection limit, YieldTo suspends this pool to free its connections, and retries for up to a second.
func (p *Pool) YieldTo(ctx context.Context, c driver.Connector) (driver.Conn, error) {
	conn, err := c.Connect(ctx)
	if !sqlerr.TooManyConnections(err) {
		return conn, err
	}
	if p.Stats().OpenConnections == 0 && !p.Suspended() {
		return conn, err // This pool has no connections to free.
	}
	p.suspend()
	// The server keeps counting a closed connection for a moment, so retry. The Poller's error is dropped, so that the
	// caller gets the driver's own error.
	poller := Poller{Wait: time.Second, Interval: 10 * time.Millisecond, Retry: sqlerr.TooManyConnections}
	_ = poller.Do(ctx, func(time.Duration) error {
		conn, err = c.Connect(ctx)
		return err
	})
	return conn, err
}
