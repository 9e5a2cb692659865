package pb

import (
	"encoding/binary"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/codec"
)

// nameLenBytes is the size of the length prefix before the message's name.
const nameLenBytes = 4

// Append encodes m and appends the body to dst. names selects the Java package for the message names. Append does not
// modify m. On failure it returns dst unchanged and a *codec.Error, which wraps ErrUnknownType, ErrNested or
// ErrInvalid.
func Append(dst []byte, m protocol.Message, names codec.Names) ([]byte, error) {
	c := coder{encoding: true, b: dst, names: names}
	c.appendWithName(m)
	if c.err != nil {
		return dst, &codec.Error{Op: "encode", Type: m.TypeCode(), Offset: len(c.b) - len(dst), Err: c.err}
	}
	return c.b, nil
}

// Decode decodes body, and returns the message and the Java package of its name. The message does not alias body. An
// error is a *codec.Error that wraps ErrTruncated, ErrUnknownType, ErrNested or ErrInvalid.
func Decode(body []byte) (protocol.Message, codec.Names, error) {
	c := coder{b: body}
	m := c.readWithName()
	if c.err != nil {
		e := &codec.Error{Op: "decode", Offset: c.pos, Err: c.err}
		if m != nil {
			e.Type = m.TypeCode()
		}
		return nil, c.names, e
	}
	return m, c.names, nil
}

// appendWithName appends the name of m and then m.
func (c *coder) appendWithName(m protocol.Message) {
	name := nameOf(m.TypeCode())
	if name == "" {
		c.fail(codec.ErrUnknownType, "%T has no body in protobuf; set seata.transport.serialization=seata", m)
		return
	}
	prefix := prefixOf(c.names)
	c.b = binary.BigEndian.AppendUint32(c.b, uint32(len(prefix)+len(name)))
	c.b = append(c.b, prefix...)
	c.b = append(c.b, name...)
	c.message(m, 0, 0) // the range is used only for decoding
}

// readWithName reads a message's name, and then the message. If the name is known, it returns a message even after an
// error, so that the error can report the message's type.
func (c *coder) readWithName() protocol.Message {
	if len(c.b) < nameLenBytes {
		c.fail(codec.ErrTruncated, "%d bytes where the length of a name has %d", len(c.b), nameLenBytes)
		return nil
	}
	nameLen := binary.BigEndian.Uint32(c.b)
	c.pos = nameLenBytes
	if uint64(nameLen) > uint64(len(c.b)-c.pos) {
		c.fail(codec.ErrTruncated, "a name of %d bytes, %d remain", nameLen, len(c.b)-c.pos)
		return nil
	}
	name := c.b[c.pos : c.pos+int(nameLen)]
	m, names := newMessage(name)
	if m == nil {
		c.failUnknownName(name)
		return nil
	}
	c.names = names
	c.message(m, c.pos+int(nameLen), len(c.b))
	return m
}

func (c *coder) failUnknownName(name []byte) {
	c.fail(codec.ErrUnknownType, "%q; is the peer newer than Seata %s?", name[:min(len(name), maxNameBytesInError)], protocol.SeataVersion)
}

// maxNameBytesInError limits how many bytes of an unknown name appear in an error.
const maxNameBytesInError = 120

const (
	apachePrefix = "org.apache.seata.protocol.protobuf."
	ioPrefix     = "io.seata.protocol.protobuf."
)

func prefixOf(n codec.Names) string {
	if n == codec.IO {
		return ioPrefix
	}
	return apachePrefix
}

// newMessage returns an empty message for a full Protobuf name, and the name's Java package. The message is nil if the
// name is unknown. The conversions to string do not allocate, because their results are only compared.
func newMessage(fullName []byte) (protocol.Message, codec.Names) {
	for _, names := range [...]codec.Names{codec.Apache, codec.IO} {
		prefix := prefixOf(names)
		if len(fullName) < len(prefix) || string(fullName[:len(prefix)]) != prefix {
			continue
		}
		for _, k := range messageNames {
			if k.name == string(fullName[len(prefix):]) {
				return protocol.New(k.code), names
			}
		}
	}
	return nil, codec.Apache
}

func nameOf(code protocol.TypeCode) string {
	for _, k := range messageNames {
		if k.code == code {
			return k.name
		}
	}
	return ""
}

// messageName maps a message type to its Protobuf name.
type messageName struct {
	code protocol.TypeCode
	name string
}

// messageNames lists all messages of the format. The most frequent come first, because the list is searched linearly.
// It is read-only.
var messageNames = [...]messageName{
	{protocol.TypeMerged, "MergedWarpMessageProto"},
	{protocol.TypeBranchRegister, "BranchRegisterRequestProto"},
	{protocol.TypeBranchRegisterResult, "BranchRegisterResponseProto"},
	{protocol.TypeGlobalBegin, "GlobalBeginRequestProto"},
	{protocol.TypeGlobalBeginResult, "GlobalBeginResponseProto"},
	{protocol.TypeGlobalCommit, "GlobalCommitRequestProto"},
	{protocol.TypeGlobalCommitResult, "GlobalCommitResponseProto"},
	{protocol.TypeBranchCommit, "BranchCommitRequestProto"},
	{protocol.TypeBranchCommitResult, "BranchCommitResponseProto"},
	{protocol.TypeBranchRollback, "BranchRollbackRequestProto"},
	{protocol.TypeBranchRollbackResult, "BranchRollbackResponseProto"},
	{protocol.TypeGlobalRollback, "GlobalRollbackRequestProto"},
	{protocol.TypeGlobalRollbackResult, "GlobalRollbackResponseProto"},
	{protocol.TypeBranchReport, "BranchReportRequestProto"},
	{protocol.TypeBranchReportResult, "BranchReportResponseProto"},
	{protocol.TypeGlobalStatus, "GlobalStatusRequestProto"},
	{protocol.TypeGlobalStatusResult, "GlobalStatusResponseProto"},
	{protocol.TypeGlobalReport, "GlobalReportRequestProto"},
	{protocol.TypeGlobalReportResult, "GlobalReportResponseProto"},
	{protocol.TypeGlobalLockQuery, "GlobalLockQueryRequestProto"},
	{protocol.TypeGlobalLockResult, "GlobalLockQueryResponseProto"},
	{protocol.TypeUndoLogDelete, "UndoLogDeleteRequestProto"},
	{protocol.TypeRegisterTM, "RegisterTMRequestProto"},
	{protocol.TypeRegisterTMResult, "RegisterTMResponseProto"},
	{protocol.TypeRegisterRM, "RegisterRMRequestProto"},
	{protocol.TypeRegisterRMResult, "RegisterRMResponseProto"},
	{protocol.TypeUnregisterRM, "UnregisterRMRequestProto"},
	{protocol.TypeUnregisterRMResult, "UnregisterRMResponseProto"},
	{protocol.TypeMergedResult, "MergedResultMessageProto"},
	{protocol.TypeBatchResult, "BatchResultMessageProto"},
}
