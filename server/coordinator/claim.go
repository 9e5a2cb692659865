package coordinator

import (
	"context"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/server/txn"
)

// claim handles an ext.Claim, a request that lets only one delivery of a message run
// within a global transaction. For example, a proxy repeats a call to a payment
// service. Both runs of the handler send a claim with the same RequestKey, the id of
// the message, but each with its own Delivery. Only the first claim is granted.
//
// A claim arrives as a lock query, and the reply has Lockable set if this delivery
// is the first. The claim is stored as an XA branch without work, because every
// store and every release can keep such a branch, and drops it at the decision.
func (c *Coordinator) claim(from Caller, m *protocol.GlobalLockQuery, extension ext.Claim, reply Replier) {
	if m.ResourceID == ext.ReceiptQueryService {
		c.runRead(func(ctx context.Context) { c.receiptQuery(ctx, from, m.XID, ext.ParseReceiptQuery(extension), reply) })
		return
	}
	e := &txn.Register{
		Claim: true, ID: c.ids.next(), Type: protocol.TypeXA, ResourceID: txn.ClaimPrefix + m.ResourceID, ClientID: from.ClientID,
		RequestKey: txn.ClaimPrefix + extension.RequestKey, ApplicationData: extension.Delivery,
	}
	c.submit(m.XID, e, func(r txn.Reply, err error) {
		result := &protocol.GlobalLockQueryResult{TxResult: c.txResult(r, err, protocol.ExceptionLockableCheckFailed)}
		if result.Code != protocol.ResultSuccess {
			reply(result, c.failureHead(from.Qiao, err))
			return
		}
		// The state machine gives no branch id to a delivery that is not the first.
		result.Lockable = r.BranchID != 0
		reply(result, ext.OpClaim.Confirm(nil))
	})
}
