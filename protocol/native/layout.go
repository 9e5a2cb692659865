package native

import "github.com/qiao-tx/qiao/protocol"

// fields encodes or decodes the fields of m in wire order. It defines the layout of every message.
func (c *coder) fields(m protocol.Message) {
	switch m := m.(type) {
	case *protocol.GlobalBegin:
		c.int32(&m.TimeoutMillis)
		c.str16(&m.Name)
	case *protocol.GlobalBeginResult:
		c.txResult(&m.TxResult)
		c.str16(&m.XID)
		c.str16(&m.ExtraData)
	case *protocol.GlobalCommit:
		c.globalRequest(&m.Global)
	case *protocol.GlobalRollback:
		c.globalRequest(&m.Global)
	case *protocol.GlobalStatusRequest:
		c.globalRequest(&m.Global)
	case *protocol.GlobalReport:
		c.globalRequest(&m.Global)
		octet(c, &m.Status)
	case *protocol.GlobalCommitResult:
		c.globalResult(&m.TxResult, &m.Status)
	case *protocol.GlobalRollbackResult:
		c.globalResult(&m.TxResult, &m.Status)
	case *protocol.GlobalStatusResult:
		c.globalResult(&m.TxResult, &m.Status)
	case *protocol.GlobalReportResult:
		c.globalResult(&m.TxResult, &m.Status)
	case *protocol.BranchRegister:
		c.branchRequest(&m.XID, &m.Type, &m.ResourceID, &m.LockKey, &m.ApplicationData)
	case *protocol.BranchRegisterResult:
		c.txResult(&m.TxResult)
		c.int64(&m.BranchID)
	case *protocol.GlobalLockQuery:
		c.branchRequest(&m.XID, &m.Type, &m.ResourceID, &m.LockKey, &m.ApplicationData)
	case *protocol.GlobalLockQueryResult:
		c.txResult(&m.TxResult)
		c.flag16(&m.Lockable)
	case *protocol.BranchReport:
		c.branchReport(m)
	case *protocol.BranchReportResult:
		c.txResult(&m.TxResult)
	case *protocol.BranchCommit:
		c.phaseTwoRequest(&m.BranchOrder)
	case *protocol.BranchRollback:
		c.phaseTwoRequest(&m.BranchOrder)
	case *protocol.BranchCommitResult:
		c.phaseTwoResponse(&m.BranchOutcome)
	case *protocol.BranchRollbackResult:
		c.phaseTwoResponse(&m.BranchOutcome)
	case *protocol.UndoLogDelete:
		c.undoLogDelete(m)
	default:
		c.registrationOrMergedFields(m)
	}
}

// registrationOrMergedFields is the part of the method fields that handles registrations, and messages that contain
// other messages.
func (c *coder) registrationOrMergedFields(m protocol.Message) {
	switch m := m.(type) {
	case *protocol.RegisterTM:
		c.identity(&m.Identity)
	case *protocol.RegisterRM:
		c.identityAndResources(&m.Identity, &m.ResourceIDs)
	case *protocol.UnregisterRM:
		c.identityAndResources(&m.Identity, &m.ResourceIDs)
	case *protocol.RegisterTMResult:
		c.registrationResponse(&m.Result, &m.Identified, &m.Version)
	case *protocol.RegisterRMResult:
		c.registrationResponse(&m.Result, &m.Identified, &m.Version)
	case *protocol.UnregisterRMResult:
		c.registrationResponse(&m.Result, &m.Identified, &m.Version)
	case *protocol.Merged:
		c.merged(&m.Messages, &m.IDs, idsOptional)
	case *protocol.MergedResult:
		c.merged(&m.Messages, nil, idsNone)
	case *protocol.BatchResult:
		c.merged(&m.Messages, &m.IDs, idsRequired)
	default:
		c.fail(ErrUnknownType, "%T has no body in this codec", m)
	}
}

// result encodes or decodes a result code. Only a failed result is followed by a message.
func (c *coder) result(r *protocol.Result) {
	octet(c, &r.Code)
	if c.err == nil && r.Code > protocol.ResultSuccess {
		c.fail(ErrInvalid, "result code %d", r.Code)
	}
	if r.Code == protocol.ResultFailed {
		c.truncatedStr16(&r.Message)
	}
}

func (c *coder) txResult(r *protocol.TxResult) {
	c.result(&r.Result)
	octet(c, &r.Exception)
}

func (c *coder) globalRequest(g *protocol.Global) {
	c.str16(&g.XID)
	c.str16(&g.ExtraData)
}

func (c *coder) globalResult(r *protocol.TxResult, s *protocol.GlobalStatus) {
	c.txResult(r)
	octet(c, s)
}

func (c *coder) branchRequest(xid *string, branchType *protocol.BranchType, resource, locks, data *string) {
	c.str16(xid)
	octet(c, branchType)
	c.str16(resource)
	c.str32(locks)
	c.str32(data)
}

func (c *coder) branchReport(m *protocol.BranchReport) {
	c.str16(&m.XID)
	c.int64(&m.BranchID)
	octet(c, &m.Status)
	c.str16(&m.ResourceID)
	c.str32(&m.ApplicationData)
	octet(c, &m.Type)
}

func (c *coder) phaseTwoRequest(o *protocol.BranchOrder) {
	c.str16(&o.XID)
	c.int64(&o.BranchID)
	octet(c, &o.Type)
	c.str16(&o.ResourceID)
	c.str32(&o.ApplicationData)
}

func (c *coder) phaseTwoResponse(o *protocol.BranchOutcome) {
	c.txResult(&o.TxResult)
	c.str16(&o.XID)
	c.int64(&o.BranchID)
	octet(c, &o.Status)
}

// undoLogDelete encodes or decodes an UndoLogDelete. The body may end between any two fields.
func (c *coder) undoLogDelete(m *protocol.UndoLogDelete) {
	octet(c, &m.Type)
	if c.atEnd() {
		return
	}
	c.str16(&m.ResourceID)
	if c.atEnd() {
		return
	}
	c.int16(&m.SaveDays)
}

// identity encodes or decodes the client's identity in a registration. The body may end between any two fields.
func (c *coder) identity(i *protocol.Identity) {
	for _, s := range []*string{&i.Version, &i.ApplicationID, &i.Group, &i.ExtraData} {
		if c.atEnd() {
			return
		}
		c.str16(s)
	}
}

func (c *coder) identityAndResources(i *protocol.Identity, ids *string) {
	c.identity(i)
	if !c.atEnd() {
		c.str32(ids)
	}
}

// registrationResponse encodes or decodes the response to a registration. In frame versions 0 and 1 the response has no result
// code, so a client sees a refusal only as identified = false. The decoder then derives the result code from that flag.
func (c *coder) registrationResponse(r *protocol.Result, identified *bool, version *string) {
	if c.v2 {
		c.result(r)
	}
	c.flag(identified)
	c.str16(version)
	if !c.v2 && !c.encoding && *identified {
		r.Code = protocol.ResultSuccess
	}
}
