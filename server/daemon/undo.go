package daemon

import (
	"context"
	"math"
	"slices"
	"time"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/server/txn"
	"github.com/qiao-tx/qiao/storage"
	"github.com/qiao-tx/qiao/storage/move"
)

// undoDays returns the age in days above which resource managers may delete undo records. ok is false if the age could
// not be determined, and no deletion must be requested.
//
// Every node of a cluster sends the deletion request to its own clients, because a resource may have no client that is
// connected to the leader.
func (s *coordinatorServer) undoDays(ctx context.Context) (days int16, ok bool) {
	scan := s.store.Scan
	startedAt := time.Now()
	if s.node != nil {
		// A lagging follower, or a store with an unfinished copy, may be missing an old transaction that is still open.
		// So wait until the local state is complete.
		leader, err := s.awaitLeadersLog(ctx, func() bool { return move.Unfinished(ctx, s.node) == nil })
		if err != nil {
			return 0, false
		}
		if leader.Name != s.node.Role().Name {
			scan = s.node.ScanApplied
		}
	}
	return undoDaysOf(ctx, scan, s.cfg.UndoSaveDays, startedAt)
}

// scanner lists the open transactions, as storage.Store's Scan does.
type scanner func(ctx context.Context, after int64, f func(storage.State) bool) error

// undoDaysOf returns the number of days for which undo records must be kept. That is normally setting, but is raised to
// exceed the age of every open transaction. A transaction may wait a long time for an operator or for a stopped
// service. If its undo records were deleted, its rollback would seem to succeed without undoing anything.
//
// The scan may miss transactions that began after completeUntil, so that time counts as the start of a transaction too.
// ok is false if the scan fails.
func undoDaysOf(ctx context.Context, scan scanner, setting int, completeUntil time.Time) (days int16, ok bool) {
	oldest := completeUntil.Round(0) // Use the wall clock, which keeps running while the machine is suspended.
	err := scan(ctx, 0, func(s storage.State) bool {
		if began := time.UnixMilli(s.Global.BeganAt); began.Before(oldest) && mayHaveUndoRecords(&s) {
			oldest = began
		}
		return true
	})
	const (
		day          = 24 * time.Hour
		maxClockSkew = 12 * time.Hour
	)
	age := int((time.Since(oldest) + maxClockSkew + day - 1) / day) // rounded up to whole days
	return int16(min(max(setting, age), math.MaxInt16)), err == nil
}

// mayHaveUndoRecords reports whether a transaction may depend on undo records. It returns false only for a saga without
// AT branches. Sagas may stay open for years, and would otherwise prevent all deletion.
func mayHaveUndoRecords(s *storage.State) bool {
	return !txn.IsSaga(s) || slices.ContainsFunc(s.Branches, func(b storage.Branch) bool { return b.Type == protocol.TypeAT })
}
