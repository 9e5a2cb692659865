package coordinator

import (
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/server/txn"
)

// Failed returns the failure response for a request that is not executed, with why as its message. It returns nil if m
// is not a request. A Java transaction manager reads only the status of some responses, so these get a status that Java
// does not treat as success.
func Failed(m protocol.Message, why string) protocol.Message {
	return failedResponse(m, func(code protocol.ExceptionCode) protocol.TxResult { return protocol.Failure(code, why) })
}

// Elsewhere is like Failed, for a request that was certainly not executed and that another node may accept. Qiao's
// clients retry it at another node.
func Elsewhere(m protocol.Message, why string) protocol.Message {
	return failedResponse(m, func(protocol.ExceptionCode) protocol.TxResult {
		return protocol.Failure(protocol.ExceptionNotRaftLeader, why)
	})
}

// failedResponse builds the failure response of the type that matches the request m. resultFor receives the usual
// exception code for that request, and returns the result to send.
func failedResponse(m protocol.Message, resultFor func(protocol.ExceptionCode) protocol.TxResult) protocol.Message {
	switch m := m.(type) {
	case *protocol.GlobalBegin:
		return &protocol.GlobalBeginResult{TxResult: resultFor(protocol.ExceptionBeginFailed)}
	case *protocol.GlobalCommit:
		return &protocol.GlobalCommitResult{TxResult: resultFor(protocol.ExceptionUnknown), Status: protocol.StatusFinished}
	case *protocol.GlobalRollback:
		return &protocol.GlobalRollbackResult{TxResult: resultFor(protocol.ExceptionUnknown), Status: protocol.StatusUnKnown}
	case *protocol.GlobalStatusRequest:
		return &protocol.GlobalStatusResult{TxResult: resultFor(protocol.ExceptionUnknown), Status: protocol.StatusUnKnown}
	case *protocol.GlobalReport:
		return &protocol.GlobalReportResult{TxResult: resultFor(protocol.ExceptionUnknown), Status: m.Status}
	case *protocol.BranchRegister:
		return &protocol.BranchRegisterResult{TxResult: resultFor(protocol.ExceptionBranchRegisterFailed)}
	case *protocol.BranchReport:
		return &protocol.BranchReportResult{TxResult: resultFor(protocol.ExceptionBranchReportFailed)}
	case *protocol.GlobalLockQuery:
		return &protocol.GlobalLockQueryResult{TxResult: resultFor(protocol.ExceptionLockableCheckFailed)}
	}
	return nil
}

// UnderWay returns the response and head map for a commit or rollback request whose transaction is decided and still in
// phase two, with the status s. qiao is Caller.Qiao. It returns nil for any other request or status.
func UnderWay(qiao bool, m protocol.Message, s protocol.GlobalStatus) (protocol.Message, map[string]string) {
	if !txn.InPhaseTwo(s) {
		return nil, nil
	}
	switch m.(type) {
	case *protocol.GlobalCommit:
		return &protocol.GlobalCommitResult{TxResult: protocol.OK(), Status: txn.CommitAnswer(s)}, outcomeHead(qiao, ext.Outcome{Status: s})
	case *protocol.GlobalRollback:
		return &protocol.GlobalRollbackResult{TxResult: protocol.OK(), Status: s}, outcomeHead(qiao, ext.Outcome{Status: s})
	}
	return nil, nil
}

// IsRequest reports whether m is a request that Coordinator.Handle accepts.
func IsRequest(m protocol.Message) bool {
	switch m.(type) {
	case *protocol.GlobalBegin, *protocol.GlobalCommit, *protocol.GlobalRollback, *protocol.GlobalStatusRequest,
		*protocol.GlobalReport, *protocol.BranchRegister, *protocol.BranchReport, *protocol.GlobalLockQuery:
		return true
	}
	return false
}

// Repeatable reports whether a request can safely be retried when its outcome is unknown. That is true for all requests
// except a branch registration without a request key, by which a duplicate would be recognized. A repeated begin at
// worst leaves an empty transaction, which times out.
func Repeatable(m protocol.Message, head map[string]string) bool {
	if _, registers := m.(*protocol.BranchRegister); registers {
		return ext.ParseRegister(head).RequestKey != ""
	}
	return IsRequest(m)
}
