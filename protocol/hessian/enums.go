package hessian

import "github.com/qiao-tx/qiao/protocol"

// enum gives access to a message field whose type is a Java enumeration. Hessian encodes such a value as an object of
// the enumeration's class, with one field that holds the constant's name.
type enum struct {
	// class is the Java class name, without the Java package and ".core.".
	class string
	// nameOf returns the Java name of a value.
	nameOf func(v int) string
	// highest is the highest valid value.
	highest int
	// get and set read and write the message's field.
	get func() int
	set func(v int)
}

// enumOf returns an enum for the field that value points to, and reports whether that field is an enumeration.
func enumOf(value any) (enum, bool) {
	switch v := value.(type) {
	case *protocol.GlobalStatus:
		return newEnum(v, "model.GlobalStatus", int(protocol.StatusStopRollbackOrRollbackRetry),
			func(n int) string { return protocol.GlobalStatus(n).String() }), true
	case *protocol.BranchStatus:
		return newEnum(v, "model.BranchStatus", int(protocol.BranchPhaseOnePrepareFailed), branchStatusName), true
	case *protocol.BranchType:
		return newEnum(v, "model.BranchType", int(protocol.TypeSagaAnnotation),
			func(n int) string { return protocol.BranchType(n).String() }), true
	case *protocol.ExceptionCode:
		return newEnum(v, "exception.TransactionExceptionCode", int(protocol.ExceptionBroken), exceptionName), true
	case *protocol.ResultCode:
		return newEnum(v, "protocol.ResultCode", int(protocol.ResultSuccess),
			func(n int) string { return protocol.ResultCode(n).String() }), true
	}
	return enum{}, false
}

func newEnum[T ~int8 | ~uint8](v *T, class string, highest int, nameOf func(int) string) enum {
	return enum{
		class:   class,
		nameOf:  nameOf,
		highest: highest,
		get:     func() int { return int(*v) },
		set:     func(n int) { *v = T(n) },
	}
}

// valueOf returns the value that has the given Java name, or -1.
func (e enum) valueOf(name string) int {
	for v := 0; v <= e.highest; v++ {
		if e.nameOf(v) == name {
			return v
		}
	}
	return -1
}

// branchStatusName returns the Java name of a branch status. Unlike the Go name, it contains underscores, as in
// PhaseOne_Done.
func branchStatusName(v int) string {
	switch s := protocol.BranchStatus(v); s {
	case protocol.BranchUnknown, protocol.BranchRegistered:
		return s.String()
	case protocol.BranchPhaseTwoCommitFailedRetryable:
		return "PhaseTwo_CommitFailed_Retryable"
	case protocol.BranchPhaseTwoCommitFailedUnretryable:
		return "PhaseTwo_CommitFailed_Unretryable"
	case protocol.BranchPhaseTwoRollbackFailedRetryable:
		return "PhaseTwo_RollbackFailed_Retryable"
	case protocol.BranchPhaseTwoRollbackFailedUnretryable:
		return "PhaseTwo_RollbackFailed_Unretryable"
	case protocol.BranchPhaseTwoCommitFailedXAERNOTARetryable:
		return "PhaseTwo_CommitFailed_XAER_NOTA_Retryable"
	case protocol.BranchPhaseTwoRollbackFailedXAERNOTARetryable:
		return "PhaseTwo_RollbackFailed_XAER_NOTA_Retryable"
	case protocol.BranchStopRetry:
		return "STOP_RETRY"
	default:
		const phasePrefixLen = len("PhaseOne")
		return s.String()[:phasePrefixLen] + "_" + s.String()[phasePrefixLen:]
	}
}

func exceptionName(v int) string {
	code := protocol.ExceptionCode(v)
	switch code {
	case protocol.ExceptionBranchRollbackFailedRetriable:
		return "BranchRollbackFailed_Retriable"
	case protocol.ExceptionBranchRollbackFailedUnretriable:
		return "BranchRollbackFailed_Unretriable"
	}
	return code.String()
}
