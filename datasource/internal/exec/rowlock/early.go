package rowlock

import (
	"context"
	"sync"

	"github.com/qiao-tx/qiao/datasource/internal/lockkey"
)

// registration is the coordinator's answer for some lock keys.
type registration struct {
	keys     lockkey.Set
	branchID int64
	err      error
}

// MayRegisterEarly reports whether RegisterDuring would barge past nobody, and serve a branch of one statement.
func (l *Locker) MayRegisterEarly() bool { return l.tx.Single() && !l.queues && l.xid() != "" }

// RegisterDuring registers the branch while work runs. The rows must be changed and locked by then, so that branches still
// register in the order of their changes.
func (l *Locker) RegisterDuring(ctx context.Context, keys lockkey.Set, work func()) {
	r := &registration{keys: keys}
	l.early = r
	var registering sync.WaitGroup
	registering.Go(func() { r.branchID, r.err = l.register(ctx, keys) })
	defer registering.Wait()
	work()
}

// DropEarly gives up a branch that was registered for other rows than the transaction will commit.
func (l *Locker) DropEarly(ctx context.Context) {
	if l.early == nil {
		return
	}
	if l.early.err == nil {
		l.ReportFailed(ctx, l.early.branchID)
	}
	l.Release()
	l.early = nil
	l.requestKey = ""
}
