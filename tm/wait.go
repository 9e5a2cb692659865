package tm

import (
	"context"
	"fmt"
	"time"

	"github.com/qiao-tx/qiao/internal/backoff"
	"github.com/qiao-tx/qiao/protocol"
)

// firstPoll and maxPoll bound the back-off between the status queries of Wait.
const (
	firstPoll = 20 * time.Millisecond
	maxPoll   = 2 * time.Second
)

// Wait polls transaction x until its status is final, and returns that status: Committed, Rollbacked,
// TimeoutRollbacked, a …Failed one that an operator has to look at, or Finished when the coordinator does not know
// it, or no longer. It is for callers to whom a commit that is decided is not enough, and after ErrOutcomeUnknown.
// When ctx ends first, the status is the last one received, with an error that wraps ctx's.
func (m *Manager) Wait(ctx context.Context, x string) (protocol.GlobalStatus, error) {
	timer := time.NewTimer(0)
	defer timer.Stop()
	last := protocol.StatusUnKnown
	for attempt := 0; ; attempt++ {
		select {
		case <-ctx.Done():
			return last, fmt.Errorf("wait for the end of %s, which is %s: %w", x, last, whyEnded(ctx))
		case <-timer.C:
		}
		status, err := m.Status(ctx, x)
		if err != nil {
			return last, err
		}
		if isFinal(status) {
			return status, nil
		}
		last = status
		timer.Reset(backoff.Delay(attempt, firstPoll, maxPoll))
	}
}

// Ended reports whether transaction x is over, so that data kept for its phase two may be deleted: it is committed or
// rolled back on every branch, or the coordinator does not know it, or no longer. A transaction that waits for an
// operator has not ended.
func (m *Manager) Ended(ctx context.Context, x string) (bool, error) {
	switch status, err := m.Status(ctx, x); status {
	case protocol.StatusCommitted, protocol.StatusRollbacked, protocol.StatusTimeoutRollbacked, protocol.StatusFinished:
		return err == nil, err
	default:
		return false, err
	}
}

// isFinal reports whether a status no longer changes by itself.
func isFinal(s protocol.GlobalStatus) bool {
	switch s {
	case protocol.StatusBegin, protocol.StatusCommitting, protocol.StatusCommitRetrying,
		protocol.StatusAsyncCommitting, protocol.StatusRollbacking, protocol.StatusRollbackRetrying,
		protocol.StatusTimeoutRollbacking, protocol.StatusTimeoutRollbackRetrying, protocol.StatusUnKnown:
		return false
	}
	return true
}
