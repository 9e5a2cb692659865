package coordinator

import (
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/server/txn"
)

// Failed is the answer to a request that is not carried out, with the reason, or nil
// for a message that is no request. Where a Java transaction manager looks only at
// the status, that is one it does not take for success.
func Failed(m protocol.Message, why string) protocol.Message {
	return failed(m, func(code protocol.ExceptionCode) protocol.TxResult { return protocol.Failure(code, why) })
}

// Elsewhere is Failed for a request that was certainly not carried out, and that another
// node may carry out: Qiao's clients ask one.
func Elsewhere(m protocol.Message, why string) protocol.Message {
	return failed(m, func(protocol.ExceptionCode) protocol.TxResult {
		return protocol.Failure(protocol.ExceptionNotRaftLeader, why)
	})
}

func failed(m protocol.Message, because func(protocol.ExceptionCode) protocol.TxResult) protocol.Message {
	switch m := m.(type) {
	case *protocol.GlobalBegin:
		return &protocol.GlobalBeginResult{TxResult: because(protocol.ExceptionBeginFailed)}
	case *protocol.GlobalCommit:
		return &protocol.GlobalCommitResult{TxResult: because(protocol.ExceptionUnknown), Status: protocol.StatusFinished}
	case *protocol.GlobalRollback:
		return &protocol.GlobalRollbackResult{TxResult: because(protocol.ExceptionUnknown), Status: protocol.StatusUnKnown}
	case *protocol.GlobalStatusRequest:
		return &protocol.GlobalStatusResult{TxResult: because(protocol.ExceptionUnknown), Status: protocol.StatusUnKnown}
	case *protocol.GlobalReport:
		return &protocol.GlobalReportResult{TxResult: because(protocol.ExceptionUnknown), Status: m.Status}
	case *protocol.BranchRegister:
		return &protocol.BranchRegisterResult{TxResult: because(protocol.ExceptionBranchRegisterFailed)}
	case *protocol.BranchReport:
		return &protocol.BranchReportResult{TxResult: because(protocol.ExceptionBranchReportFailed)}
	case *protocol.GlobalLockQuery:
		return &protocol.GlobalLockQueryResult{TxResult: because(protocol.ExceptionLockableCheckFailed)}
	}
	return nil
}

// UnderWay is the answer to a commit or rollback whose transaction has the status, with its
// head map: the decision is made, and phase two goes on. It is nil for another request or
// status.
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

// IsRequest reports whether a message is a request that a Coordinator carries out.
func IsRequest(m protocol.Message) bool {
	switch m.(type) {
	case *protocol.GlobalBegin, *protocol.GlobalCommit, *protocol.GlobalRollback, *protocol.GlobalStatusRequest,
		*protocol.GlobalReport, *protocol.BranchRegister, *protocol.BranchReport, *protocol.GlobalLockQuery:
		return true
	}
	return false
}

// Repeatable reports whether a request may be asked again when it is not known whether it was carried out: a begin that
// was leaves a transaction that times out, and a registration is known by its request key.
func Repeatable(m protocol.Message, head map[string]string) bool {
	if _, registers := m.(*protocol.BranchRegister); registers {
		return ext.ParseRegister(head).RequestKey != ""
	}
	return IsRequest(m)
}
