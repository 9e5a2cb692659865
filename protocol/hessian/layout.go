package hessian

import "github.com/qiao-tx/qiao/protocol"

// layout returns the fields of m in the order in which Java writes them. First come the strings and numbers of the
// class and its superclasses, and then the fields that hold objects, such as enumerations. The reader and the writer
// both use this list. layout returns nil for an unsupported message.
func layout(m protocol.Message) []field {
	switch m := m.(type) {
	case *protocol.GlobalBegin:
		return requestLayout(field{"timeout", &m.TimeoutMillis}, field{"transactionName", &m.Name})
	case *protocol.GlobalBeginResult:
		return responseLayout(&m.TxResult, nil, field{"xid", &m.XID}, field{"extraData", &m.ExtraData})
	case *protocol.GlobalCommit:
		return globalRequestLayout(&m.Global)
	case *protocol.GlobalRollback:
		return globalRequestLayout(&m.Global)
	case *protocol.GlobalStatusRequest:
		return globalRequestLayout(&m.Global)
	case *protocol.GlobalReport:
		return requestLayout(field{"xid", &m.XID}, field{"extraData", &m.ExtraData}, field{"globalStatus", &m.Status})
	case *protocol.GlobalCommitResult:
		return globalResponseLayout(&m.TxResult, &m.Status)
	case *protocol.GlobalRollbackResult:
		return globalResponseLayout(&m.TxResult, &m.Status)
	case *protocol.GlobalStatusResult:
		return globalResponseLayout(&m.TxResult, &m.Status)
	case *protocol.GlobalReportResult:
		return globalResponseLayout(&m.TxResult, &m.Status)
	case *protocol.BranchRegister:
		return branchRequestLayout(&m.XID, &m.Type, &m.ResourceID, &m.LockKey, &m.ApplicationData)
	case *protocol.BranchRegisterResult:
		return responseLayout(&m.TxResult, nil, field{"branchId", &m.BranchID})
	case *protocol.GlobalLockQuery:
		return branchRequestLayout(&m.XID, &m.Type, &m.ResourceID, &m.LockKey, &m.ApplicationData)
	case *protocol.GlobalLockQueryResult:
		return responseLayout(&m.TxResult, nil, field{"lockable", &m.Lockable})
	case *protocol.BranchReport:
		return requestLayout(field{"xid", &m.XID}, field{"branchId", &m.BranchID}, field{"resourceId", &m.ResourceID},
			field{"applicationData", &m.ApplicationData}, field{"status", &m.Status}, field{"branchType", &m.Type})
	case *protocol.BranchReportResult:
		return responseLayout(&m.TxResult, nil)
	case *protocol.BranchCommit:
		return phaseTwoRequestLayout(&m.BranchOrder)
	case *protocol.BranchRollback:
		return phaseTwoRequestLayout(&m.BranchOrder)
	case *protocol.BranchCommitResult:
		return phaseTwoResponseLayout(&m.BranchOutcome)
	case *protocol.BranchRollbackResult:
		return phaseTwoResponseLayout(&m.BranchOutcome)
	case *protocol.UndoLogDelete:
		return requestLayout(field{"resourceId", &m.ResourceID}, field{"saveDays", &m.SaveDays}, field{"branchType", &m.Type})
	}
	return registrationOrMergedLayout(m)
}

// registrationOrMergedLayout returns the layout of registrations, and of messages that contain other messages.
func registrationOrMergedLayout(m protocol.Message) []field {
	switch m := m.(type) {
	case *protocol.RegisterTM:
		return registrationLayout(&m.Identity)
	case *protocol.RegisterRM:
		return registrationLayout(&m.Identity, field{"resourceIds", &m.ResourceIDs})
	case *protocol.UnregisterRM:
		return registrationLayout(&m.Identity, field{"resourceIds", &m.ResourceIDs})
	case *protocol.RegisterTMResult:
		return registrationResponseLayout(&m.Result, &m.Identified, &m.Version)
	case *protocol.RegisterRMResult:
		return registrationResponseLayout(&m.Result, &m.Identified, &m.Version)
	case *protocol.UnregisterRMResult:
		return registrationResponseLayout(&m.Result, &m.Identified, &m.Version)
	case *protocol.Merged:
		return []field{{"msgs", messageList{messages: &m.Messages}}, {"msgIds", &m.IDs}, {"ctx", nil}}
	case *protocol.MergedResult:
		return []field{{"msgs", messageList{messages: &m.Messages, isArray: true}}, {"ctx", nil}}
	case *protocol.BatchResult:
		return []field{{"resultMessages", messageList{messages: &m.Messages}}, {"msgIds", &m.IDs}, {"ctx", nil}}
	}
	return nil
}

// requestLayout returns the layout of a request: the given fields, followed by two inherited fields that are always null.
func requestLayout(fields ...field) []field {
	return append(fields, field{"handler", nil}, field{"ctx", nil})
}

// responseLayout returns the layout of a response. The given fields come before the inherited fields. status, if it is not
// nil, is the first of the fields that hold objects.
func responseLayout(r *protocol.TxResult, status *field, fields ...field) []field {
	fields = append(fields, field{"msg", &r.Message})
	if status != nil {
		fields = append(fields, *status)
	}
	return append(fields, field{"transactionExceptionCode", &r.Exception}, field{"resultCode", &r.Code}, field{"ctx", nil})
}

func globalRequestLayout(g *protocol.Global) []field {
	return requestLayout(field{"xid", &g.XID}, field{"extraData", &g.ExtraData})
}

func globalResponseLayout(r *protocol.TxResult, s *protocol.GlobalStatus) []field {
	return responseLayout(r, &field{"globalStatus", s})
}

func branchRequestLayout(xid *string, branchType *protocol.BranchType, resource, locks, data *string) []field {
	return requestLayout(field{"xid", xid}, field{"resourceId", resource}, field{"lockKey", locks},
		field{"applicationData", data}, field{"branchType", branchType})
}

func phaseTwoRequestLayout(o *protocol.BranchOrder) []field {
	return requestLayout(field{"xid", &o.XID}, field{"branchId", &o.BranchID}, field{"resourceId", &o.ResourceID},
		field{"applicationData", &o.ApplicationData}, field{"branchType", &o.Type})
}

func phaseTwoResponseLayout(o *protocol.BranchOutcome) []field {
	return responseLayout(&o.TxResult, &field{"branchStatus", &o.Status}, field{"xid", &o.XID}, field{"branchId", &o.BranchID})
}

func registrationLayout(i *protocol.Identity, fields ...field) []field {
	return append(fields, field{"version", &i.Version}, field{"applicationId", &i.ApplicationID},
		field{"transactionServiceGroup", &i.Group}, field{"extraData", &i.ExtraData}, field{"ctx", nil})
}

func registrationResponseLayout(r *protocol.Result, identified *bool, version *string) []field {
	var extraData string // always null
	return []field{{"version", version}, {"extraData", &extraData}, {"identified", identified}, {"msg", &r.Message}, {"resultCode", &r.Code}, {"ctx", nil}}
}
