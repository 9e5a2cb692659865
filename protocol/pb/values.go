package pb

import (
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/codec"
)

// maxExceptionNumber is the highest number of TransactionExceptionCodeProto.
const maxExceptionNumber = 17

// exception encodes or decodes an exception code. The format has only the codes of an early Seata release, from
// LockKeyConflict to FailedStore. Their numbers are one lower than in current Seata.
func (c *coder) exception(number protowire.Number, v *protocol.ExceptionCode) {
	n := int32(0)
	if c.encoding {
		n = exceptionNumber(*v)
	}
	c.int32(number, &n)
	if c.encoding {
		return
	}
	switch {
	case n == 0: // the code is Unknown, the zero value
	case n > 0 && n <= maxExceptionNumber:
		*v = protocol.ExceptionCode(n + 1)
	default:
		c.fail(codec.ErrInvalid, "exception code %d", n)
	}
}

// exceptionNumber returns the format's number for an exception code. A code that the format lacks is replaced by the
// closest code to which a client reacts in the same way. FailedLockGlobalTransaction is replaced too: the format
// misspells its name, so Java can neither write nor read it.
func exceptionNumber(v protocol.ExceptionCode) int32 {
	switch v {
	case protocol.ExceptionLockKeyConflictFailFast:
		// The client then retries for the usual time instead of failing at once, with the same final result.
		v = protocol.ExceptionLockKeyConflict
	case protocol.ExceptionTransactionTimeout:
		v = protocol.ExceptionGlobalTransactionNotActive
	case protocol.ExceptionFailedLockGlobalTransaction:
		v = protocol.ExceptionUnknown
	}
	if v >= protocol.ExceptionLockKeyConflict && v <= protocol.ExceptionFailedStore {
		return int32(v) - 1
	}
	return 0 // Unknown; the failure's message has the details
}

// globalStatus encodes or decodes a global status. The format's last status is Finished, and Java drops a response with
// a higher number, so the encoder replaces newer statuses. The decoder accepts them, because a later version of the
// format would include them.
func (c *coder) globalStatus(number protowire.Number, v *protocol.GlobalStatus) {
	if !c.encoding {
		integer(c, number, v, 0, int64(protocol.StatusStopRollbackOrRollbackRetry))
		return
	}
	s := *v
	switch s {
	case protocol.StatusCommitRetryTimeout:
		s = protocol.StatusCommitFailed
	case protocol.StatusRollbackRetryTimeout:
		s = protocol.StatusRollbackFailed
	case protocol.StatusDeleting:
		s = protocol.StatusFinished
	case protocol.StatusStopCommitOrCommitRetry:
		s = protocol.StatusCommitRetrying
	case protocol.StatusStopRollbackOrRollbackRetry:
		s = protocol.StatusRollbackRetrying
	}
	integer(c, number, &s, 0, int64(protocol.StatusFinished))
}

// branchStatus encodes or decodes a branch status by its number. Java does the same, so it can also read statuses that
// its Protobuf enumeration lacks.
func (c *coder) branchStatus(number protowire.Number, v *protocol.BranchStatus) {
	integer(c, number, v, 0, int64(protocol.BranchPhaseOnePrepareFailed))
}

// branchType encodes or decodes a branch type by its number. Java's Protobuf enumeration ends with SAGA, so XA works in
// this codec only if both ends are Qiao.
func (c *coder) branchType(number protowire.Number, v *protocol.BranchType) {
	integer(c, number, v, 0, int64(protocol.TypeSagaAnnotation))
}
