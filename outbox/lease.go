package outbox

import (
	"context"
	"fmt"
	"sync"
	"time"
)

// lease is the exclusive right to send an outbox's messages: a row with the owner and a heartbeat counter. It expires
// when a contender has seen no heartbeat for a while on its own clock, so the machines' clocks need not agree.
type lease struct {
	// me names this relay.
	me string
	// duration is how long the owner may send after a heartbeat.
	duration time.Duration
	// until is when this relay has to have stopped.
	until time.Time
	// owner and beat are the values last read from the row; since is when they were first seen.
	owner string
	beat  int64
	since time.Time
}

// acquire takes the lease, or renews it so that at least half of its duration is left.
func (l *lease) acquire(ctx context.Context, o *Outbox, now func() time.Time) (held bool, err error) {
	start := now()
	if l.until.Sub(start) >= l.duration/2 {
		return true, nil
	}
	var owner string
	var beat int64
	if err := o.db.QueryRowContext(ctx, "SELECT owner, beat FROM qiao_outbox_relay WHERE id = 1").Scan(&owner, &beat); err != nil {
		return false, fmt.Errorf("find out which relay holds the lease: %w", err)
	}
	if owner != l.owner || beat != l.beat || l.since.IsZero() {
		l.owner, l.beat, l.since = owner, beat, now() // not start: the query may have waited
	}
	// The owner's heartbeat came before this relay saw it, and the owner stops a quarter earlier.
	if owner != l.me && owner != "" && start.Sub(l.since) < l.duration+l.duration/4 {
		return false, nil
	}
	result, err := o.db.ExecContext(ctx, o.sql("UPDATE qiao_outbox_relay SET owner = ?, beat = beat + 1 WHERE id = 1 AND owner = ? AND beat = ?"),
		l.me, owner, beat)
	if err != nil {
		return false, fmt.Errorf("get the right to send: %w", err)
	}
	n, err := result.RowsAffected()
	if err != nil || n == 0 {
		return false, err
	}
	l.until = start.Add(l.duration)
	return true, nil
}

// keepAlive renews a held lease until stop is called; nothing else may use l meanwhile. The context ends when the lease expires.
func (l *lease) keepAlive(ctx context.Context, o *Outbox, now func() time.Time) (leased context.Context, stop func()) {
	leased, cancel := context.WithCancel(ctx)
	expiry := time.AfterFunc(l.until.Sub(now()), cancel)
	stopping := make(chan struct{})
	var renewing sync.WaitGroup
	renewing.Go(func() {
		for leased.Err() == nil {
			select {
			case <-stopping:
				return
			case <-time.After(l.duration / 16):
			}
			if held, _ := l.acquire(leased, o, now); held { // after an error it tries again while the lease lasts
				expiry.Reset(l.until.Sub(now()))
			}
		}
	})
	return leased, sync.OnceFunc(func() {
		close(stopping)
		renewing.Wait() // canceling a statement would cost its connection
		expiry.Stop()
		cancel()
	})
}

// release lets another relay go on at once.
func (l *lease) release(ctx context.Context, o *Outbox) error {
	l.until = time.Time{}
	_, err := o.db.ExecContext(ctx, o.sql("UPDATE qiao_outbox_relay SET owner = '' WHERE id = 1 AND owner = ?"), l.me)
	return err
}
