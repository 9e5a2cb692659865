package tm

import (
	"context"
	"fmt"
	"time"

	"github.com/qiao-tx/qiao/internal/backoff"
	"github.com/qiao-tx/qiao/protocol"
)

// firstPoll and maxPoll are the initial and the maximum delay between the status queries of Wait.
const (
	firstPoll = 20 * time.Millisecond
	maxPoll   = 2 * time.Second
)

// Wait polls transaction x until its status is final, and returns that status. Use it after ErrOutcomeUnknown, or when
// all branches must have finished committing before you continue.
//
// The final status is Committed, Rollbacked, TimeoutRollbacked, one of the …Failed statuses that need an operator, or
// Finished if the coordinator never knew the transaction or has forgotten it. If ctx ends first, Wait returns the last
// status that it received, and an error that wraps the error of ctx.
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

// Ended reports whether transaction x is over, so that data kept for its phase two may be deleted. That is the case if
// every branch has committed or rolled back, or if the coordinator does not know the transaction. A transaction that
// waits for an operator has not ended.
func (m *Manager) Ended(ctx context.Context, x string) (bool, error) {
	status, err := m.Status(ctx, x)
	if err != nil {
		return false, err
	}
	switch status {
	case protocol.StatusCommitted, protocol.StatusRollbacked, protocol.StatusTimeoutRollbacked, protocol.StatusFinished:
		return true, nil
	default:
		return false, nil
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
