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

// undoDays is from how many days on this server's resource managers may delete undo records. Each node of a cluster tells its own
// clients, as a resource may have none at the leader.
func (s *coordinatorServer) undoDays(ctx context.Context) (days int16, told bool) {
	scan, asked := s.store.Scan, time.Now()
	if s.node != nil {
		// A follower that lags, or half a copy, may lack an old transaction that is still open.
		leader, err := s.awaitLeadersLog(ctx, func() bool { return move.Unfinished(ctx, s.node) == nil })
		if err != nil {
			return 0, false
		}
		if leader.Name != s.node.Role().Name {
			scan = s.node.ScanApplied
		}
	}
	return undoDaysOf(ctx, scan, s.cfg.UndoSaveDays, asked)
}

// scanner lists the open transactions, as storage.Store's Scan does.
type scanner func(ctx context.Context, after int64, f func(storage.State) bool) error

// undoDaysOf is as many days as the setting says, but more than the age of each transaction that has not ended. One that waits for
// an operator, or for a service that is away, is rolled back by its records; without them it would only seem to be. The scan
// may lack transactions that began after the time complete. Nothing is told if it fails.
func undoDaysOf(ctx context.Context, scan scanner, setting int, complete time.Time) (days int16, told bool) {
	oldest := complete.Round(0) // by the wall clock, which goes on while the machine sleeps
	err := scan(ctx, 0, func(s storage.State) bool {
		if began := time.UnixMilli(s.Global.BeganAt); began.Before(oldest) && mayHaveUndoRecords(&s) {
			oldest = began
		}
		return true
	})
	const day, clocksDiffer = 24 * time.Hour, 12 * time.Hour
	age := int((time.Since(oldest) + clocksDiffer + day - 1) / day)
	return int16(min(max(setting, age), math.MaxInt16)), err == nil
}

// mayHaveUndoRecords excludes sagas, which may be open for years, unless a branch of AT has joined one.
func mayHaveUndoRecords(s *storage.State) bool {
	return !txn.IsSaga(s) || slices.ContainsFunc(s.Branches, func(b storage.Branch) bool { return b.Type == protocol.TypeAT })
}
