package gateway

import (
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/server/peers"
)

// Versions in which Seata's Java client changed its behavior.
var (
	versionFailFast = peers.NewVersion(1, 5, 0) // added LockKeyConflictFailFast as code 19
	versionRaft     = peers.NewVersion(2, 0, 0) // inserted NotRaftLeader as 19, and moved LockKeyConflictFailFast to 20
	versionTimeout  = peers.NewVersion(1, 6, 0) // checks the response to a commit, but only for a timeout
	versionOutcome  = peers.NewVersion(1, 7, 0) // checks the response to a commit for every outcome
	versionProvider = peers.NewVersion(2, 1, 0) // registers a TCC branch in the provider, not in the consumer
)

// adaptResponse rewrites a response in place, so that a client of version v understands it. A Java client does not
// tolerate an unknown code: its decoder throws an exception, and the request then waits until it times out.
func adaptResponse(v peers.Version, answer protocol.Message) protocol.Message {
	protocol.Recode(answer, func(code protocol.ExceptionCode) protocol.ExceptionCode { return exceptionCodeFor(v, code) })
	if m, isCommit := answer.(*protocol.GlobalCommitResult); isCommit {
		m.Status = commitStatusFor(v, m.Status)
	}
	return answer
}

// exceptionCodeFor translates an exception code to the number that a client of version v expects.
func exceptionCodeFor(v peers.Version, code protocol.ExceptionCode) protocol.ExceptionCode {
	switch {
	case code == protocol.ExceptionNotRaftLeader && v < versionRaft:
		// Before 2.0, this number is undefined or means LockKeyConflictFailFast.
		return protocol.ExceptionUnknown
	case code != protocol.ExceptionLockKeyConflictFailFast || v >= versionRaft:
		return code
	case v >= versionFailFast:
		return code - 1 // Before 2.0, LockKeyConflictFailFast was 19 instead of 20.
	default: // The client then retries, as it did with coordinators of its own version.
		return protocol.ExceptionLockKeyConflict
	}
}

// commitStatusFor translates the status in the response to a commit, so that a client of version v does not mistake a failed
// commit for a success (invariant I10 in ARCHITECTURE.md).
//
// Only 1.6 needs this. Its transaction template throws an exception for TimeoutRollbacking and TimeoutRollbacked, and
// for no other status. The template of older versions ignores the response, so no translation can help them.
func commitStatusFor(v peers.Version, s protocol.GlobalStatus) protocol.GlobalStatus {
	if v < versionTimeout || v >= versionOutcome {
		return s
	}
	switch s {
	case protocol.StatusTimeoutRollbackFailed, protocol.StatusFinished:
		return protocol.StatusTimeoutRollbacking
	default:
		return s
	}
}
