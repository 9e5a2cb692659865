package txn

import "github.com/qiao-tx/qiao/protocol"

// CommitAnswer returns the status with which the coordinator replies to a GlobalCommit when the transaction's real
// status is s.
//
// Seata's Java transaction manager treats every status as success except 6, 7, 13, 14 and 15: the four TimeoutRollback
// statuses and Finished. (This is TransactionalTemplate.commitTransaction of 1.7 and later; the gateway handles older
// versions.) So a transaction that is not committed must reply with one of these five. For example, Rollbacked is sent
// as TimeoutRollbacked.
//
// The reply to a GlobalRollback needs no translation. Java reports 11, 13 and 15 as done, 4 to 7 as in progress, and
// 12, 14 and 17 as failed. It logs a warning for every other status.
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
