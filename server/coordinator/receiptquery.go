package coordinator

import (
	"context"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/server/txn"
)

// receiptQuery handles an ext.ReceiptQuery. The reply has Lockable set if the call may have taken part in transaction x.
// Nothing is stored.
func (c *Coordinator) receiptQuery(ctx context.Context, from Caller, x string, q ext.ReceiptQuery, reply Replier) {
	s, err := c.currentState(ctx, x)
	var answer txn.Reply
	if err == nil && txn.Status(&s) != protocol.StatusBegin {
		// The sender may also have asked another coordinator, whose answer must count if it knows the transaction.
		answer.Refused = &txn.Refusal{Code: protocol.ExceptionGlobalTransactionNotActive, Message: x + " is not an open transaction of this coordinator"}
	}
	result := &protocol.GlobalLockQueryResult{TxResult: c.txResult(answer, err, protocol.ExceptionLockableCheckFailed)}
	if result.Code != protocol.ResultSuccess {
		reply(result, c.failureHead(from.Qiao, err))
		return
	}
	if q.AnyClient {
		result.Lockable = c.cfg.HasClientWithoutReceipts != nil && c.cfg.HasClientWithoutReceipts()
	} else {
		result.Lockable = txn.HasBranchOfCall(&s, q.Period, q.Path)
	}
	reply(result, ext.OpClaim.Confirm(nil))
}
