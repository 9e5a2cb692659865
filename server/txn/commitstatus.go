package txn

import "github.com/qiao-tx/qiao/protocol"

// CommitAnswer returns the status with which the coordinator replies to a GlobalCommit when the transaction's real
// status is s.
//
// Seata's Java transaction manager treats every status as success except the four
// TimeoutRollback statuses (6, 7, 13 and 14) and Finished (15). (This is
// TransactionalTemplate.commitTransaction of 1.7 and later; the gateway handles
// older versions.) So a transaction that is not committed must reply with one of
// these five. For example, Rollbacked is sent as TimeoutRollbacked.
//
// The reply to a GlobalRollback needs no translation. Java reports Rollbacked,
// TimeoutRollbacked and Finished as done, the …Rollbacking and …RollbackRetrying
// statuses as in progress, and the …RollbackFailed statuses and RollbackRetryTimeout
// as failed. It logs a warning for every other status.
func CommitAnswer(s protocol.GlobalStatus) protocol.GlobalStatus {
	switch s {
	case protocol.StatusAsyncCommitting, protocol.StatusCommitted:
		return protocol.StatusCommitted
	case protocol.StatusCommitting, protocol.StatusCommitRetrying:
		return s
	case protocol.StatusStopCommitOrCommitRetry:
		return protocol.StatusCommitRetrying
	case protocol.StatusRollbacking, protocol.StatusRollbackRetrying, protocol.StatusStopRollbackOrRollbackRetry,
		protocol.StatusTimeoutRollbacking, protocol.StatusTimeoutRollbackRetrying:
		return protocol.StatusTimeoutRollbacking
	case protocol.StatusRollbacked, protocol.StatusTimeoutRollbacked:
		return protocol.StatusTimeoutRollbacked
	case protocol.StatusRollbackFailed, protocol.StatusTimeoutRollbackFailed:
		return protocol.StatusTimeoutRollbackFailed
	default: // a failed commit, an unknown transaction, or a status set by another program
		return protocol.StatusFinished
	}
}
