package coordinator

import (
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/server/txn"
)

// claim handles an ext.Claim, which lets only one delivery of a message run within a global transaction. The claim is
// stored like a branch registration. The reply is lockable if this delivery is the first.
func (c *Coordinator) claim(from Caller, m *protocol.GlobalLockQuery, extension ext.Claim, reply Replier) {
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
		result.Lockable = r.BranchID != 0
		reply(result, ext.OpClaim.Confirm(nil))
	})
}
