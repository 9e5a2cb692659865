package hessian

import (
	"bytes"
	"fmt"
	"strings"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/codec"
)

// Append encodes m and appends the body to dst. names selects the Java package for the class names. Append does not
// modify m.
//
// On failure it returns dst unchanged and a *codec.Error, which wraps ErrUnknownType, ErrNested, ErrTooLong or
// ErrInvalid. A Heartbeat has no body, and so fails with ErrUnknownType.
func Append(dst []byte, m protocol.Message, names codec.Names) ([]byte, error) {
	w := writer{b: dst, names: names}
	w.writeMessage(m)
	if w.err != nil {
		return dst, &codec.Error{Op: "encode", Type: m.TypeCode(), Offset: len(w.b) - len(dst), Err: w.err}
	}
	return w.b, nil
}

// Decode decodes body, and returns the message and the Java package of its class. The message does not alias body. An
// error is a *codec.Error that wraps ErrTruncated, ErrUnknownType, ErrNested, ErrTooLong or ErrInvalid.
func Decode(body []byte) (protocol.Message, codec.Names, error) {
	r := reader{b: body}
	start := body[:min(len(body), packageSearchBytes)]
	if bytes.Contains(start, []byte(codec.IO.String()+".core.")) {
		r.names = codec.IO
	}
	m := r.readMessage()
	if r.err == nil && m == nil {
		r.fail(codec.ErrInvalid, "null, or a reference, where a message belongs")
	}
	if r.err != nil {
		e := &codec.Error{Op: "decode", Offset: r.pos, Err: r.err}
		if r.outermost != nil {
			e.Type = r.outermost.TypeCode()
		}
		return nil, r.names, e
	}
	return m, r.names, nil
}

// packageSearchBytes is the number of leading bytes in which Decode looks for the Java package. The package follows the tag
// and the length of the first class name.
const packageSearchBytes = 20

// MaxMerged is the maximum number of messages in a merged message. The seata codec has the same limit.
const MaxMerged = 1<<15 - 1

// class maps a message type to its Java class.
type class struct {
	code protocol.TypeCode
	// name is the class name, without the Java package and ".core.protocol.".
	name string
}

// classes lists all message classes. It is read-only.
var classes = [...]class{
	{protocol.TypeGlobalBegin, "transaction.GlobalBeginRequest"},
	{protocol.TypeGlobalBeginResult, "transaction.GlobalBeginResponse"},
	{protocol.TypeGlobalCommit, "transaction.GlobalCommitRequest"},
	{protocol.TypeGlobalCommitResult, "transaction.GlobalCommitResponse"},
	{protocol.TypeGlobalRollback, "transaction.GlobalRollbackRequest"},
	{protocol.TypeGlobalRollbackResult, "transaction.GlobalRollbackResponse"},
	{protocol.TypeGlobalStatus, "transaction.GlobalStatusRequest"},
	{protocol.TypeGlobalStatusResult, "transaction.GlobalStatusResponse"},
	{protocol.TypeGlobalReport, "transaction.GlobalReportRequest"},
	{protocol.TypeGlobalReportResult, "transaction.GlobalReportResponse"},
	{protocol.TypeGlobalLockQuery, "transaction.GlobalLockQueryRequest"},
	{protocol.TypeGlobalLockResult, "transaction.GlobalLockQueryResponse"},
	{protocol.TypeBranchRegister, "transaction.BranchRegisterRequest"},
	{protocol.TypeBranchRegisterResult, "transaction.BranchRegisterResponse"},
	{protocol.TypeBranchReport, "transaction.BranchReportRequest"},
	{protocol.TypeBranchReportResult, "transaction.BranchReportResponse"},
	{protocol.TypeBranchCommit, "transaction.BranchCommitRequest"},
	{protocol.TypeBranchCommitResult, "transaction.BranchCommitResponse"},
	{protocol.TypeBranchRollback, "transaction.BranchRollbackRequest"},
	{protocol.TypeBranchRollbackResult, "transaction.BranchRollbackResponse"},
	{protocol.TypeUndoLogDelete, "transaction.UndoLogDeleteRequest"},
	{protocol.TypeRegisterTM, "RegisterTMRequest"},
	{protocol.TypeRegisterTMResult, "RegisterTMResponse"},
	{protocol.TypeRegisterRM, "RegisterRMRequest"},
	{protocol.TypeRegisterRMResult, "RegisterRMResponse"},
	{protocol.TypeUnregisterRM, "UnregisterRMRequest"},
	{protocol.TypeUnregisterRMResult, "UnregisterRMResponse"},
	{protocol.TypeMerged, "MergedWarpMessage"},
	{protocol.TypeMergedResult, "MergeResultMessage"},
	{protocol.TypeBatchResult, "BatchResultMessage"},
}

func classPrefix(names codec.Names) string { return names.String() + ".core.protocol." }

func classNameOf(code protocol.TypeCode, names codec.Names) string {
	for _, c := range classes {
		if c.code == code {
			return classPrefix(names) + c.name
		}
	}
	return ""
}

// newMessage returns an empty message for the Java class, or nil if the class is unknown.
func newMessage(className string, names codec.Names) protocol.Message {
	name, ok := strings.CutPrefix(className, classPrefix(names))
	if !ok {
		return nil
	}
	for _, c := range classes {
		if c.name == name {
			return protocol.New(c.code)
		}
	}
	return nil
}

// field describes one field of a Java class. Its value points to the corresponding field of the Go message, and is nil
// if the Java field is always null.
type field struct {
	name  string
	value any
}

// messageList is the field value for the messages inside a merged message. isArray is true if Java declares the field
// as an array instead of a List.
type messageList struct {
	messages *[]protocol.Message
	isArray  bool
}

func wrapf(sentinel error, format string, args ...any) error {
	return fmt.Errorf("%w: %s", sentinel, fmt.Sprintf(format, args...))
}
