package outbox

import (
	"context"
	"fmt"
	"sync"
	"time"
)

// lease is the exclusive right to send an outbox's messages. Several processes may
// run a relay, the loop that sends the messages, and the lease lets only one of them
// send at a time. It is stored as a row of qiao_outbox_relay with the owner and a
// heartbeat counter.
//
// Another relay treats the lease as expired when it has seen no change of the counter for a while, measured on its
// local clock. So the clocks of the machines need not be synchronized.
type lease struct {
	// relayID is the random ID of this relay.
	relayID string
	// duration is how long the owner may send after a heartbeat.
	duration time.Duration
	// validUntil is the time by which this relay must stop sending, unless it renews the lease.
	validUntil time.Time
	// owner and beat are the values last read from the row; unchangedSince is when they were first seen.
	owner          string
	beat           int64
	unchangedSince time.Time
}

// acquire tries to take or renew the lease, and reports whether this relay holds it. It does not access the database
// while at least half of the lease's duration is left.
func (l *lease) acquire(ctx context.Context, o *Outbox, now func() time.Time) (held bool, err error) {
	start := now()
	if l.validUntil.Sub(start) >= l.duration/2 {
		return true, nil
	}

	var owner string
	var beat int64
	if err := o.pool.ScanRow(ctx, "SELECT owner, beat FROM qiao_outbox_relay WHERE id = 1", nil, &owner, &beat); err != nil {
		return false, fmt.Errorf("find out which relay holds the lease: %w", err)
	}
	if owner != l.owner || beat != l.beat || l.unchangedSince.IsZero() {
		l.owner = owner
		l.beat = beat
		l.unchangedSince = now() // not start, because the query may have been slow
	}
	// Wait 1.25 durations before taking over. The owner wrote its heartbeat before this relay saw it, and stops
	// sending one duration after that heartbeat. This leaves a safety margin of at least a quarter of the duration.
	ownedByOther := owner != l.relayID && owner != ""
	if ownedByOther && start.Sub(l.unchangedSince) < l.duration+l.duration/4 {
		return false, nil
	}

	result, err := o.pool.ExecContext(ctx, "UPDATE qiao_outbox_relay SET owner = ?, beat = beat + 1 WHERE id = 1 AND owner = ? AND beat = ?",
		l.relayID, owner, beat)
	if err != nil {
		return false, fmt.Errorf("get the right to send: %w", err)
	}
	n, err := result.RowsAffected()
	if err != nil {
		return false, err
	}
	if n == 0 { // the row has changed since it was read
		return false, nil
	}
	l.validUntil = start.Add(l.duration)
	return true, nil
}

// keepAlive renews a held lease in the background until stop is called. Nothing else may use l until then. The returned
// context is canceled when the lease expires.
func (l *lease) keepAlive(ctx context.Context, o *Outbox, now func() time.Time) (leaseCtx context.Context, stop func()) {
	leaseCtx, cancel := context.WithCancel(ctx)
	expiry := time.AfterFunc(l.validUntil.Sub(now()), cancel)
	stopping := make(chan struct{})
	var renewing sync.WaitGroup
	renewing.Go(func() {
		for leaseCtx.Err() == nil {
			select {
			case <-stopping:
				return
			case <-time.After(l.duration / 16):
			}
			if held, _ := l.acquire(leaseCtx, o, now); held { // after an error, keep trying until the lease expires
				expiry.Reset(l.validUntil.Sub(now()))
			}
		}
	})
	return leaseCtx, sync.OnceFunc(func() {
		close(stopping)
		renewing.Wait() // wait first, because canceling a statement would close its connection
		expiry.Stop()
		cancel()
	})
}

// release gives up the lease, so that another relay can take over without waiting for it to expire.
func (l *lease) release(ctx context.Context, o *Outbox) error {
	l.validUntil = time.Time{}
	_, err := o.pool.ExecContext(ctx, "UPDATE qiao_outbox_relay SET owner = '' WHERE id = 1 AND owner = ?", l.relayID)
	return err
}
