package pb

import (
	"bytes"
	"math"
	"strings"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/codec"
)

// Seata's Protobuf messages mirror its Java class hierarchy: field 1 of each message
// holds the message of its superclass. That is why the helpers below open nested
// messages in field 1, and why a message's own fields start at 2. The first argument
// of c.str, c.int64 and similar methods is the field number.

// fields encodes or decodes the fields of m in the order of their numbers. It defines the layout of every message
// except the merged messages. The names of the fields are in seata.proto.
func (c *coder) fields(m protocol.Message) {
	code := m.TypeCode()
	switch m := m.(type) {
	case *protocol.GlobalBegin:
		c.request(code)
		c.int32(2, &m.TimeoutMillis)
		c.str(3, &m.Name)
	case *protocol.GlobalBeginResult:
		c.txResult(code, &m.TxResult)
		c.str(2, &m.XID)
		c.str(3, &m.ExtraData)
	case *protocol.GlobalCommit:
		c.globalRequest(code, &m.Global)
	case *protocol.GlobalRollback:
		c.globalRequest(code, &m.Global)
	case *protocol.GlobalStatusRequest:
		c.globalRequest(code, &m.Global)
	case *protocol.GlobalReport:
		c.globalRequest(code, &m.Global)
		c.globalStatus(2, &m.Status)
	case *protocol.GlobalCommitResult:
		c.globalResult(code, &m.TxResult, &m.Status)
	case *protocol.GlobalRollbackResult:
		c.globalResult(code, &m.TxResult, &m.Status)
	case *protocol.GlobalStatusResult:
		c.globalResult(code, &m.TxResult, &m.Status)
	case *protocol.GlobalReportResult:
		c.globalResult(code, &m.TxResult, &m.Status)
	case *protocol.BranchRegister:
		c.branchRequest(code, &m.XID, &m.Type, &m.ResourceID, &m.LockKey, &m.ApplicationData)
	case *protocol.BranchRegisterResult:
		c.txResult(code, &m.TxResult)
		c.int64(2, &m.BranchID)
	case *protocol.GlobalLockQuery:
		mark := c.openNested(1)
		c.branchRequest(code, &m.XID, &m.Type, &m.ResourceID, &m.LockKey, &m.ApplicationData)
		c.closeNested(mark)
	case *protocol.GlobalLockQueryResult:
		c.txResult(code, &m.TxResult)
		c.flag(2, &m.Lockable)
	case *protocol.BranchReport:
		c.branchReport(m)
	case *protocol.BranchReportResult:
		c.txResult(code, &m.TxResult)
	case *protocol.BranchCommit:
		c.phaseTwoRequest(code, &m.BranchOrder)
	case *protocol.BranchRollback:
		c.phaseTwoRequest(code, &m.BranchOrder)
	case *protocol.BranchCommitResult:
		c.phaseTwoResponse(code, &m.BranchOutcome)
	case *protocol.BranchRollbackResult:
		c.phaseTwoResponse(code, &m.BranchOutcome)
	case *protocol.UndoLogDelete:
		c.undoLogDelete(m)
	default:
		c.registrationFields(m)
	}
}

// registrationFields is the part of the method fields that handles registrations and their responses.
func (c *coder) registrationFields(m protocol.Message) {
	code := m.TypeCode()
	switch m := m.(type) {
	case *protocol.RegisterTM:
		c.identity(code, &m.Identity)
	case *protocol.RegisterRM:
		c.identity(code, &m.Identity)
		c.str(2, &m.ResourceIDs)
	case *protocol.UnregisterRM:
		c.identity(code, &m.Identity)
		c.str(2, &m.ResourceIDs)
	case *protocol.UnregisterRMResult:
		c.registrationResponse(code, &m.Result, &m.Identified, &m.Version)
	case *protocol.RegisterTMResult:
		c.registrationResponse(code, &m.Result, &m.Identified, &m.Version)
	case *protocol.RegisterRMResult:
		c.registrationResponse(code, &m.Result, &m.Identified, &m.Version)
	default:
		c.fail(codec.ErrUnknownType, "%T has no body in protobuf", m)
	}
}

// abstractMessage encodes or decodes AbstractMessageProto in field 1. Like Java, the decoder ignores the type code in it, and
// identifies the message by its name.
func (c *coder) abstractMessage(code protocol.TypeCode) {
	mark := c.openNested(1)
	if c.encoding {
		c.appendVarintField(1, uint64(code))
	}
	c.closeNested(mark)
}

// request encodes or decodes AbstractTransactionRequestProto in field 1.
func (c *coder) request(code protocol.TypeCode) {
	mark := c.openNested(1)
	c.abstractMessage(code)
	c.closeNested(mark)
}

// result encodes or decodes AbstractResultMessageProto in field 1. Its message is only informational, so the encoder
// replaces invalid UTF-8 in it instead of failing the whole response.
func (c *coder) result(code protocol.TypeCode, r *protocol.Result) {
	mark := c.openNested(1)
	c.abstractMessage(code)
	integer(c, 2, &r.Code, 0, int64(protocol.ResultSuccess))
	if c.encoding {
		text := strings.ToValidUTF8(r.Message, "\ufffd")
		c.str(3, &text)
	} else {
		c.str(3, &r.Message)
	}
	c.closeNested(mark)
}

// txResult encodes or decodes AbstractTransactionResponseProto in field 1.
func (c *coder) txResult(code protocol.TypeCode, r *protocol.TxResult) {
	mark := c.openNested(1)
	c.result(code, &r.Result)
	c.exception(2, &r.Exception)
	c.closeNested(mark)
}

// globalRequest encodes or decodes AbstractGlobalEndRequestProto in field 1.
func (c *coder) globalRequest(code protocol.TypeCode, g *protocol.Global) {
	mark := c.openNested(1)
	c.request(code)
	c.str(2, &g.XID)
	c.str(3, &g.ExtraData)
	c.closeNested(mark)
}

// globalResult encodes or decodes AbstractGlobalEndResponseProto in field 1.
func (c *coder) globalResult(code protocol.TypeCode, r *protocol.TxResult, s *protocol.GlobalStatus) {
	mark := c.openNested(1)
	c.txResult(code, r)
	c.globalStatus(2, s)
	c.closeNested(mark)
}

// branchRequest encodes or decodes the fields of BranchRegisterRequestProto.
func (c *coder) branchRequest(code protocol.TypeCode, xid *string, branchType *protocol.BranchType, resource, locks, data *string) {
	c.request(code)
	c.str(2, xid)
	c.branchType(3, branchType)
	c.str(4, resource)
	c.str(5, locks)
	c.str(6, data)
}

func (c *coder) branchReport(m *protocol.BranchReport) {
	c.request(m.TypeCode())
	c.str(2, &m.XID)
	c.int64(3, &m.BranchID)
	c.str(4, &m.ResourceID)
	c.branchStatus(5, &m.Status)
	c.str(6, &m.ApplicationData)
	c.branchType(7, &m.Type)
}

// phaseTwoRequest encodes or decodes AbstractBranchEndRequestProto, a phase-two request, in field 1.
func (c *coder) phaseTwoRequest(code protocol.TypeCode, o *protocol.BranchOrder) {
	mark := c.openNested(1)
	c.request(code)
	c.str(2, &o.XID)
	c.int64(3, &o.BranchID)
	c.branchType(4, &o.Type)
	c.str(5, &o.ResourceID)
	c.str(6, &o.ApplicationData)
	c.closeNested(mark)
}

// phaseTwoResponse encodes or decodes AbstractBranchEndResponseProto, the response to a phase-two request, in field 1.
func (c *coder) phaseTwoResponse(code protocol.TypeCode, o *protocol.BranchOutcome) {
	mark := c.openNested(1)
	c.txResult(code, &o.TxResult)
	c.str(2, &o.XID)
	c.int64(3, &o.BranchID)
	c.branchStatus(4, &o.Status)
	c.closeNested(mark)
}

func (c *coder) undoLogDelete(m *protocol.UndoLogDelete) {
	c.request(m.TypeCode())
	c.str(2, &m.ResourceID)
	integer(c, 3, &m.SaveDays, math.MinInt16, math.MaxInt16)
	c.branchType(4, &m.Type)
}

// identity encodes or decodes AbstractIdentifyRequestProto in field 1.
func (c *coder) identity(code protocol.TypeCode, i *protocol.Identity) {
	mark := c.openNested(1)
	c.abstractMessage(code)
	c.str(2, &i.Version)
	c.str(3, &i.ApplicationID)
	c.str(4, &i.Group)
	c.str(5, &i.ExtraData)
	c.closeNested(mark)
}

// registrationResponse encodes or decodes AbstractIdentifyResponseProto in field 1. It skips that message's field 3, which no
// version of Seata uses.
func (c *coder) registrationResponse(code protocol.TypeCode, r *protocol.Result, identified *bool, version *string) {
	mark := c.openNested(1)
	c.result(code, r)
	c.str(2, version)
	c.flag(4, identified)
	c.closeNested(mark)
}

// mergedList points to the contents of a merged message: the bundled messages and their request ids.
type mergedList struct {
	messages *[]protocol.Message
	ids      *[]int32 // nil if the message type has no ids
	// idsOptional is true if the sender may omit the ids.
	idsOptional bool
}

func mergedListOf(m protocol.Message) (mergedList, bool) {
	switch m := m.(type) {
	case *protocol.Merged:
		return mergedList{messages: &m.Messages, ids: &m.IDs, idsOptional: true}, true
	case *protocol.MergedResult:
		return mergedList{messages: &m.Messages, idsOptional: true}, true
	case *protocol.BatchResult:
		return mergedList{messages: &m.Messages, ids: &m.IDs}, true
	}
	return mergedList{}, false
}

// The field numbers of a merged message and of google.protobuf.Any, and the prefix of an Any's type URL.
const (
	listMessages protowire.Number = 2
	listIDs      protowire.Number = 3
	anyURL       protowire.Number = 1
	anyValue     protowire.Number = 2
	anyURLPrefix                  = "type.googleapis.com/"
)

// checkIDs fails unless l has one request id for each message, or is allowed to have none.
func (c *coder) checkIDs(l mergedList) {
	if l.ids == nil {
		return
	}
	omitted := l.idsOptional && len(*l.ids) == 0
	if len(*l.ids) != len(*l.messages) && !omitted {
		c.fail(codec.ErrInvalid, "%d ids for %d messages", len(*l.ids), len(*l.messages))
	}
}

func (c *coder) appendList(code protocol.TypeCode, l mergedList) {
	if c.inMerged {
		c.fail(codec.ErrNested, "at most one level is allowed")
		return
	}
	c.inMerged = true
	c.checkIDs(l)
	c.abstractMessage(code)
	for _, m := range *l.messages {
		if c.err != nil {
			return
		}
		if m == nil {
			c.fail(codec.ErrInvalid, "a nil message")
			return
		}
		c.appendAny(m)
	}
	if l.ids == nil || len(*l.ids) == 0 {
		return
	}
	mark := c.openNested(listIDs)
	for _, id := range *l.ids {
		c.b = protowire.AppendVarint(c.b, uint64(int64(id)))
	}
	c.closeNested(mark)
}

func (c *coder) appendAny(m protocol.Message) {
	name := nameOf(m.TypeCode())
	if name == "" {
		c.fail(codec.ErrUnknownType, "%T has no body in protobuf", m)
		return
	}
	mark := c.openNested(listMessages)
	c.appendAnyFields(m, name)
	c.closeNested(mark)
}

// appendAnyFields appends the fields of a google.protobuf.Any that wraps m: the type URL and the encoded message.
func (c *coder) appendAnyFields(m protocol.Message, name string) {
	url := c.openNested(anyURL)
	c.b = append(c.b, anyURLPrefix...)
	c.b = append(c.b, prefixOf(c.names)...)
	c.b = append(c.b, name...)
	c.closeNested(url)
	value := c.openNested(anyValue)
	c.message(m, 0, 0) // the range is used only for decoding
	c.closeNested(value)
}

// readList decodes the merged message in b[start:end] into l.
func (c *coder) readList(l mergedList, start, end int) {
	if c.inMerged {
		c.fail(codec.ErrNested, "at most one level is allowed")
		return
	}
	c.inMerged = true
	*l.messages = []protocol.Message{}
	c.pos = start
	if c.err != nil {
		return
	}
	for c.pos < end {
		number, f := c.nextField(end)
		fieldEnd := c.pos
		switch {
		case c.err != nil:
			return
		case number == listMessages && f.wireType == protowire.BytesType:
			*l.messages = append(*l.messages, c.readAny(f))
		case number == listIDs && l.ids != nil:
			c.readIDs(l.ids, f)
		}
		c.pos = max(c.pos, fieldEnd) // reading the field's contents may have moved c.pos back
		if c.err != nil {
			return
		}
	}
	c.checkIDs(l)
}

// readAny decodes the message that the google.protobuf.Any in f wraps.
func (c *coder) readAny(f field) protocol.Message {
	var anyFields scope
	c.parse(&anyFields, f.start, f.end)
	if c.err != nil {
		return nil
	}
	c.pos = f.start
	url := anyFields[anyURL]
	value := anyFields[anyValue]
	valueHasWrongType := value.present && value.wireType != protowire.BytesType
	if url.wireType != protowire.BytesType || valueHasWrongType {
		c.fail(codec.ErrInvalid, "a message without a name")
		return nil
	}
	// Like Java, use only the part of the type URL after the last slash.
	name := c.b[url.start:url.end]
	m, names := newMessage(name[bytes.LastIndexByte(name, '/')+1:])
	if m == nil {
		c.failUnknownName(name)
		return nil
	}
	c.names = names
	c.message(m, value.start, value.end)
	return m
}

// readIDs reads request ids. All peers send them packed, but the unpacked encoding is accepted too.
func (c *coder) readIDs(ids *[]int32, f field) {
	if f.wireType == protowire.VarintType {
		*ids = append(*ids, int32(f.varint))
		return
	}
	if f.wireType != protowire.BytesType {
		c.fail(codec.ErrInvalid, "field %d has wire type %d", listIDs, f.wireType)
		return
	}
	for c.pos = f.start; c.pos < f.end; {
		v, n := protowire.ConsumeVarint(c.b[c.pos:f.end])
		if n < 0 {
			c.failWire(n)
			return
		}
		*ids = append(*ids, int32(v))
		c.pos += n
	}
}
