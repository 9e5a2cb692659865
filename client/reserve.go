package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/protocol/rpc"
	"github.com/qiao-tx/qiao/rm"
)

// maxReservationWait caps the wait of one request, below the time that a node waits for a request that it forwards.
const maxReservationWait = 25 * time.Second

// Reservations reports whether a connected node supports reservations, and whether its registrations bypass them.
// Package datasource asks before it spends a query on finding keys.
func (b branches) Reservations() (supported, bypassed bool) {
	l, _, _ := b.c.pool.tryPick(criteria{fits: func(l *link) bool { return l.can.Has(ext.CanReserve) }})
	return l != nil, l != nil && l.can.Has(ext.ReserveFirst)
}

// ReserveLocks implements rm.LockReserver.
func (b branches) ReserveLocks(ctx context.Context, r rm.Reservation) error {
	const op = "reserve locks"
	if r.Holder == "" {
		return fmt.Errorf("%s: set Reservation.Holder", op)
	}
	message := &protocol.GlobalLockQuery{XID: r.XID, Type: protocol.TypeAT, ResourceID: r.ResourceID, LockKey: r.LockKey}
	if r.HoldsLocks {
		message.ApplicationData = ext.WithHoldsLocks("")
	}
	question := request{message: message, xid: r.XID, needs: ext.CanReserve}
	for left := max(r.Wait, 0); ; {
		question.keptFor = min(left, maxReservationWait)
		question.wait = ext.MillisOf(question.keptFor)
		question.head = ext.Reserve{Holder: r.Holder, Wait: question.wait, Shared: r.Shared, Groups: r.Groups, Counters: r.Counters}.Head()
		asked := time.Now()
		answer, err := b.call(ctx, op, question)
		if err != nil {
			return err
		}
		result, err := expect[*protocol.GlobalLockQueryResult](answer.Message, op, rm.ErrRefused)
		if r.Waited != nil && ext.ParseTurn(answer.Head).Waited {
			*r.Waited = true
		}
		if err != nil || result.Lockable {
			return err
		}
		// An older leader behind this node has waited as for a lock query, and names no row.
		result.Message = cmp.Or(ext.ParseConflict(answer.Head).Message, rowsText(r.ResourceID, r.LockKey))
		conflict := lockConflict(answer.Response, result.TxResult)
		if left -= question.keptFor; left == 0 || conflict.FailFast || time.Since(asked) < question.keptFor-time.Second {
			return conflict
		}
	}
}

// ReleaseLocks implements rm.LockReserver. Without a connection there is nothing left to release.
func (b branches) ReleaseLocks(_ context.Context, r rm.Reservation) {
	message := &protocol.GlobalLockQuery{XID: r.XID, Type: protocol.TypeAT, ResourceID: r.ResourceID}
	l, _, _ := b.c.pool.tryPick(request{message: message, xid: r.XID, needs: ext.CanReserve}.choose(nil, retryAny))
	if l != nil && l.can.Has(ext.CanReserve) {
		head := ext.Release{Scope: protocol.ReleaseHolder, Holder: r.Holder}.Head()
		l.conn.Ask(message, head, b.c.timeouts.Load().rm, func(rpc.Response, error) {})
	}
}

// nameLock rewords the error of a request that was waiting for rows at a responsive node when ctx ended.
func (b branches) nameLock(ctx context.Context, r request, err error) error {
	var unavailable *rm.Unavailable
	if ctx.Err() == nil || r.wait.N == 0 || !errors.As(err, &unavailable) || unavailable.SafeToRetry {
		return err
	}
	if l, _, _ := b.c.pool.tryPick(r.choose(nil, retryAny)); l == nil || !l.qiao() || l.unresponsive() {
		return err
	}
	waitEnded := func(resource, lockKey string) error {
		return fmt.Errorf("%s: %w: %w", unavailable.Op, &rm.LockConflict{Message: "was waiting for " + rowsText(resource, lockKey)}, ended(ctx))
	}
	switch m := r.message.(type) {
	case *protocol.GlobalLockQuery:
		return waitEnded(m.ResourceID, m.LockKey)
	case *protocol.BranchRegister:
		return inDoubtError{waitEnded(m.ResourceID, m.LockKey), unavailable}
	}
	return err
}

// inDoubtError also matches the *rm.Unavailable by which callers know that the branch may yet be registered.
type inDoubtError struct {
	error
	doubt *rm.Unavailable
}

func (e inDoubtError) Unwrap() []error { return []error{e.error, e.doubt} }

func rowsText(resource, lockKey string) string {
	return fmt.Sprintf("rows %.200s of %s", lockKey, protocol.HideCredentials(resource))
}
