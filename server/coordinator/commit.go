package coordinator

import (
	"maps"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/server/txn"
)

// commitRequest holds the state of a GlobalCommit request until its reply is sent.
type commitRequest struct {
	c   *Coordinator
	xid string
	// qiao is true if the client understands Qiao's protocol extensions, and http if
	// it has called over HTTP. hasReceipt is true if the request included a receipt,
	// the list of work that the initiator expects to commit.
	qiao, http, hasReceipt bool
	// mismatch describes how the receipt differs from the registered branches. It is set at the decision, which may be
	// long before the reply.
	mismatch txn.Mismatch
	// repeatable is true if the transaction has repeatable reads. invalid is set if they prevent the commit.
	repeatable bool
	invalid    ext.Invalid
	reply      Replier
}

// commit handles a GlobalCommit. It queues the request for the transaction's state
// machine, and onReply later sends the response.
func (c *Coordinator) commit(from Caller, m *protocol.GlobalCommit, extension ext.Commit, reply Replier) {
	e := txn.Commit{
		Only: from.restrictedTo(), Receipt: extension.Receipt, Checked: extension.Checked, Calls: extension.Calls, RollbackOnXAFailure: extension.RollbackOnXAFailure,
		Periods: extension.Periods, RollbackOnFailedCalls: extension.RollbackOnFailedCalls,
	}
	c.enqueue(m.XID, e, &commitRequest{
		c: c, xid: m.XID, qiao: from.Qiao, http: from.overHTTP(), hasReceipt: extension.Receipt != nil, repeatable: extension.Repeatable, reply: reply,
	})
}

func (q *commitRequest) onReply(r txn.Reply, err error) {
	c := q.c
	if err != nil || r.Refused != nil {
		// Java's transaction manager reads only the status, and ignores the result code. StatusFinished makes it report
		// an error.
		result := &protocol.GlobalCommitResult{TxResult: c.txResult(r, err, protocol.ExceptionFailedStore), Status: protocol.StatusFinished}
		q.reply(result, c.refusalHead(q.qiao, q.http, r, err))
		return
	}
	// StatusFinished means that the store does not know the transaction. The
	// embedded log (orderedStore) forgets only transactions that ended long ago or
	// had done nothing, so the client can be told that this request has committed
	// nothing.
	neverCommitted := r.Status == protocol.StatusFinished && c.orderedStore != nil
	head := outcomeHead(q.qiao || q.hasReceipt, ext.Outcome{Status: r.Status, NeverCommitted: neverCommitted})
	head = c.rollbacks.describe(head, q.qiao, q.xid, r.Status)
	if q.hasReceipt {
		maps.Copy(head, ext.Verdict{
			Compared: true, Mismatch: q.mismatch.Cause, Kind: q.mismatch.Kind, Call: q.mismatch.Call, Validates: q.repeatable, Invalid: q.invalid,
		}.Head())
	}
	// CommitAnswer translates the status, so that a Java client never takes a
	// rollback for a success. The head map has the real status.
	q.reply(&protocol.GlobalCommitResult{TxResult: protocol.OK(), Status: txn.CommitAnswer(r.Status)}, head)
}
