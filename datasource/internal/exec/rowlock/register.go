package rowlock

import (
	"context"
	"errors"
	"time"

	"github.com/qiao-tx/qiao/datasource/internal/exec/config"
	"github.com/qiao-tx/qiao/datasource/internal/lockkey"
	"github.com/qiao-tx/qiao/datasource/internal/sidepool"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/rm"
)

// Register returns the ID of a branch that holds all locks of the journal.
func (l *Locker) Register(ctx context.Context) (int64, error) {
	keys := l.journal.Keys()
	if r := l.early; r != nil && (r.keys == keys || r.err != nil) {
		l.early = nil
		if r.err == nil && l.onlyLocks() { // which was not known then
			l.report(ctx, r.branchID, protocol.BranchPhaseOneDone, l.branchData())
		}
		return r.branchID, r.err
	}
	l.DropEarly(ctx)
	return l.register(ctx, keys)
}

// onlyLocks reports whether the branch has changed nothing, and would count as an orphan if its call were to fail.
func (l *Locker) onlyLocks() bool { return l.tx.Scope().Caller.OwesReceipt() && l.journal.Unchanged() }

func (l *Locker) branchData() string {
	data := l.source.BranchData
	if l.tx.Scope().Caller.Checked() {
		data = ext.BranchChecked.AddTo(data)
	}
	if l.onlyLocks() {
		data = ext.BranchUnchanged.AddTo(data)
	}
	return data
}

func (l *Locker) register(ctx context.Context, keys lockkey.Set) (id int64, err error) {
	scope := l.tx.Scope()
	data := l.branchData()
	var noReads *bool
	if l.source.CommittedReads {
		noReads = &l.noReads
	}
	err = l.askUnderLock(ctx, scope.XID, keys, func(wait time.Duration) (err error) {
		id, err = l.source.Coordinator.RegisterBranch(ctx, rm.Registration{
			XID: scope.XID, Type: protocol.TypeAT, ResourceID: l.source.ResourceID,
			LockKey: keys.String(), Shared: keys.SharedBytes(), Groups: keys.Groups(),
			ApplicationData: data, RequestKey: l.holder(), HoldsLocks: !l.tx.Implicit(), Wait: wait, NoReads: noReads,
		})
		return err
	})
	if err == nil {
		l.requested = nil // the registration has ended them
		scope.Caller.Registered()
		l.source.Watch.Hold(scope.XID, keys.String())
	}
	l.noteBarging(err)
	return id, err
}

// ReportFailed tells the coordinator that a branch has changed nothing. That only saves work: without the report, the
// rollback finds no record.
func (l *Locker) ReportFailed(ctx context.Context, branchID int64) {
	l.report(ctx, branchID, protocol.BranchPhaseOneFailed, "")
}

// report also replaces the branch's application data, unless data is empty.
func (l *Locker) report(ctx context.Context, branchID int64, status protocol.BranchStatus, data string) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), config.CleanupWait)
	defer cancel()
	err := l.source.Coordinator.ReportBranch(ctx, rm.Report{
		Branch: rm.Branch{XID: l.xid(), ID: branchID, Type: protocol.TypeAT, ResourceID: l.source.ResourceID, ApplicationData: data},
		Status: status,
	})
	if err != nil {
		l.source.Log.Warn("a branch that has changed nothing could not be reported", "xid", l.xid(), "branch", branchID, "err", err)
	}
}

// AwaitFree returns a lock conflict if another global transaction holds one of the rows.
func (l *Locker) AwaitFree(ctx context.Context, keys lockkey.Set) error {
	x := l.Owner(ctx)
	check := func() error {
		return l.source.Coordinator.CheckLocks(ctx, x, protocol.TypeAT, l.source.ResourceID, keys.String())
	}
	if supported, _ := l.source.Optional.Reservations(); supported && l.tx.Scope().LocksOnly && !l.tx.Implicit() {
		// A check that waits would queue behind reservations, whose holders may be waiting for these rows in the database.
		if err := check(); !CanWait(err) {
			return err
		}
	}
	return l.askUnderLock(ctx, x, keys, func(wait time.Duration) error {
		if c := l.source.Optional.HoldingAwaiter; c != nil {
			return c.AwaitLocksHolding(ctx, x, protocol.TypeAT, l.source.ResourceID, keys.String(), wait)
		}
		return check()
	})
}

// askUnderLock asks for rows that are locked in the database meanwhile. So it waits only briefly, and not for a holder that
// rolls back, nor with the whole database locked. An implicit transaction rolls back before it waits.
func (l *Locker) askUnderLock(ctx context.Context, x string, keys lockkey.Set, ask func(wait time.Duration) error) error {
	if l.tx.Implicit() || !l.session.Caps.RowLocks || l.timedOut != nil {
		err := ask(0)
		switch {
		case !errors.Is(err, rm.ErrLockConflict):
		case l.tx.Implicit():
			return &Taken{err, x, keys, l.plan}
		case l.timedOut != nil:
			return &conflictAfterTimeout{conflict: err, timeout: l.timedOut}
		}
		return err
	}
	return sidepool.Poller{
		For: "global locks, with local locks held", Wait: l.limitWait(l.source.HoldWait), Interval: l.source.LockPoll,
		Retry: func(err error) bool {
			conflict, ok := errors.AsType[*rm.LockConflict](err)
			return ok && !conflict.FailFast
		},
	}.Do(ctx, ask)
}
