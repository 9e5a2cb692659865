package rowlock

import (
	"context"
	"sync"

	"github.com/qiao-tx/qiao/datasource/internal/lockkey"
	"github.com/qiao-tx/qiao/protocol/ext"
)

// A branch normally registers with the coordinator at the local COMMIT. An
// autocommit UPDATE can register earlier, while AT reads the updated row back from
// the database, so that the two round trips overlap. This file implements that early
// registration.

// earlyRegistration holds the result of an early branch registration, and the lock keys for which it was made.
type earlyRegistration struct {
	keys     lockkey.Set
	branchID int64
	err      error
}

// MayRegisterEarly reports whether RegisterDuring may be used. The branch must
// consist of a single autocommit statement. That statement must not need a
// reservation (a place in the coordinator's lock queue), because an early
// registration could then overtake queued transactions.
func (l *Locker) MayRegisterEarly() bool { return l.tx.Single() && !l.reservesRows && l.xid() != "" }

// RegisterDuring registers the branch concurrently with work, instead of at COMMIT, and returns when both have
// finished. Register later picks up the result.
//
// The rows must already be changed and locked in the database, so that branches still register in the order of their
// changes.
func (l *Locker) RegisterDuring(ctx context.Context, keys lockkey.Set, columns []ext.ChangedColumns, work func()) {
	r := &earlyRegistration{keys: keys}
	l.early = r
	var registering sync.WaitGroup
	registering.Go(func() { r.branchID, r.err = l.register(ctx, keys, columns) })
	defer registering.Wait()
	work()
}

// DropEarly abandons the branch that RegisterDuring has registered, if any. It is called when the attempt has failed,
// or the transaction will commit different rows.
func (l *Locker) DropEarly(ctx context.Context) {
	if l.early == nil {
		return
	}
	if l.early.err == nil {
		l.ReportFailed(ctx, l.early.branchID)
	}
	l.Release()
	l.early = nil
	l.requestKey = "" // The next registration is a new request, so it needs a new idempotency key.
}
