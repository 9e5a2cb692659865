package hessian

import "github.com/qiao-tx/qiao/protocol"

// layout returns the fields of m in the order in which Java writes them. First come the strings and numbers of the
// class and its superclasses, and then the fields that hold objects, such as enumerations. The reader and the writer
// both use this list. layout returns nil for an unsupported message.
func layout(m protocol.Message) []field {
	switch m := m.(type) {
	case *protocol.GlobalBegin:
		return request(field{"timeout", &m.TimeoutMillis}, field{"transactionName", &m.Name})
	case *protocol.GlobalBeginResult:
		return txResult(&m.TxResult, nil, field{"xid", &m.XID}, field{"extraData", &m.ExtraData})
	case *protocol.GlobalCommit:
		return global(&m.Global)
	case *protocol.GlobalRollback:
		return global(&m.Global)
	case *protocol.GlobalStatusRequest:
		return global(&m.Global)
	case *protocol.GlobalReport:
		return request(field{"xid", &m.XID}, field{"extraData", &m.ExtraData}, field{"globalStatus", &m.Status})
	case *protocol.GlobalCommitResult:
		return globalResult(&m.TxResult, &m.Status)
	case *protocol.GlobalRollbackResult:
		return globalResult(&m.TxResult, &m.Status)
	case *protocol.GlobalStatusResult:
		return globalResult(&m.TxResult, &m.Status)
	case *protocol.GlobalReportResult:
		return globalResult(&m.TxResult, &m.Status)
	case *protocol.BranchRegister:
		return branch(&m.XID, &m.Type, &m.ResourceID, &m.LockKey, &m.ApplicationData)
	case *protocol.BranchRegisterResult:
		return txResult(&m.TxResult, nil, field{"branchId", &m.BranchID})
	case *protocol.GlobalLockQuery:
		return branch(&m.XID, &m.Type, &m.ResourceID, &m.LockKey, &m.ApplicationData)
	case *protocol.GlobalLockQueryResult:
		return txResult(&m.TxResult, nil, field{"lockable", &m.Lockable})
	case *protocol.BranchReport:
		return request(field{"xid", &m.XID}, field{"branchId", &m.BranchID}, field{"resourceId", &m.ResourceID},
			field{"applicationData", &m.ApplicationData}, field{"status", &m.Status}, field{"branchType", &m.Type})
	case *protocol.BranchReportResult:
		return txResult(&m.TxResult, nil)
	case *protocol.BranchCommit:
		return order(&m.BranchOrder)
	case *protocol.BranchRollback:
		return order(&m.BranchOrder)
	case *protocol.BranchCommitResult:
		return outcome(&m.BranchOutcome)
	case *protocol.BranchRollbackResult:
		return outcome(&m.BranchOutcome)
	case *protocol.UndoLogDelete:
		return request(field{"resourceId", &m.ResourceID}, field{"saveDays", &m.SaveDays}, field{"branchType", &m.Type})
	}
	return envelope(m)
}

// envelope returns the layout of registrations, and of messages that contain other messages.
func envelope(m protocol.Message) []field {
	switch m := m.(type) {
	case *protocol.RegisterTM:
		return identity(&m.Identity)
	case *protocol.RegisterRM:
		return identity(&m.Identity, field{"resourceIds", &m.ResourceIDs})
	case *protocol.UnregisterRM:
		return identity(&m.Identity, field{"resourceIds", &m.ResourceIDs})
	case *protocol.RegisterTMResult:
		return identified(&m.Result, &m.Identified, &m.Version)
	case *protocol.RegisterRMResult:
		return identified(&m.Result, &m.Identified, &m.Version)
	case *protocol.UnregisterRMResult:
		return identified(&m.Result, &m.Identified, &m.Version)
	case *protocol.Merged:
		return []field{{"msgs", messageList{messages: &m.Messages}}, {"msgIds", &m.IDs}, {"ctx", nil}}
	case *protocol.MergedResult:
		return []field{{"msgs", messageList{messages: &m.Messages, array: true}}, {"ctx", nil}}
	case *protocol.BatchResult:
		return []field{{"resultMessages", messageList{messages: &m.Messages}}, {"msgIds", &m.IDs}, {"ctx", nil}}
	}
	return nil
}

// request returns the layout of a request: the given fields, followed by two inherited fields that are always null.
func request(fields ...field) []field {
	return append(fields, field{"handler", nil}, field{"ctx", nil})
}

// txResult returns the layout of a response. The given fields come before the inherited fields. status, if it is not
// nil, is the first of the fields that hold objects.
func txResult(r *protocol.TxResult, status *field, fields ...field) []field {
	fields = append(fields, field{"msg", &r.Message})
	if status != nil {
		fields = append(fields, *status)
	}
	return append(fields, field{"transactionExceptionCode", &r.Exception}, field{"resultCode", &r.Code}, field{"ctx", nil})
}

func global(g *protocol.Global) []field {
	return request(field{"xid", &g.XID}, field{"extraData", &g.ExtraData})
}

func globalResult(r *protocol.TxResult, s *protocol.GlobalStatus) []field {
	return txResult(r, &field{"globalStatus", s})
}

func branch(x *string, t *protocol.BranchType, resource, locks, data *string) []field {
	return request(field{"xid", x}, field{"resourceId", resource}, field{"lockKey", locks},
		field{"applicationData", data}, field{"branchType", t})
}

func order(o *protocol.BranchOrder) []field {
	return request(field{"xid", &o.XID}, field{"branchId", &o.BranchID}, field{"resourceId", &o.ResourceID},
		field{"applicationData", &o.ApplicationData}, field{"branchType", &o.Type})
}

func outcome(o *protocol.BranchOutcome) []field {
	return txResult(&o.TxResult, &field{"branchStatus", &o.Status}, field{"xid", &o.XID}, field{"branchId", &o.BranchID})
}

func identity(i *protocol.Identity, own ...field) []field {
	return append(own, field{"version", &i.Version}, field{"applicationId", &i.ApplicationID},
		field{"transactionServiceGroup", &i.Group}, field{"extraData", &i.ExtraData}, field{"ctx", nil})
}

func identified(r *protocol.Result, ok *bool, version *string) []field {
	var extraData string // always null
	return []field{{"version", version}, {"extraData", &extraData}, {"identified", ok}, {"msg", &r.Message}, {"resultCode", &r.Code}, {"ctx", nil}}
}
