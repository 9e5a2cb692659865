package ext

import (
	"context"
	"encoding/json"
	"strings"

	"github.com/qiao-tx/qiao/protocol"
)

// inquiryMarker is the XID and the resource id of an inquiry, and the prefix of the message in its response.
const inquiryMarker = "qiao::inquiry"

// Inquiry asks a client whether it is still working on a transaction. The coordinator sends it before it advises an
// operator to intervene manually.
//
// An inquiry is encoded as a BranchCommit. The XID and the resource id are `qiao::inquiry`, the branch id is random,
// the branch type is the resource's, and the application data is this JSON object. The response must take all earlier
// phase-two requests on the connection into account. A client that responds without a Report receives no further
// inquiries.
type Inquiry struct {
	// The transaction's XID. If it is empty, the client should read its identity for `qiao-databases` from the database
	// again.
	XID string `json:"xid"`
	// The id of the resource that the inquiry is for.
	Resource string              `json:"resource"`
	Type     protocol.BranchType `json:"-"`
}

// Report is the response to an Inquiry. It is encoded as a failed BranchCommitResult with the status
// PhaseTwo_CommitFailed_Retryable. The message is `qiao::inquiry` followed by this JSON object, which has at most
// 30,000 bytes.
type Report struct {
	// A call is queued or in flight, or the saga is running.
	Busy bool `json:"busy,omitempty"`
	// The error that prevented the process from determining its state.
	Error string `json:"error,omitempty"`
	// Failed is set by the coordinator, and is not sent. It means that every process that was asked supports inquiries,
	// but returned an error or did not respond.
	Failed bool `json:"-"`
	// A description of the signals and timers that the saga is waiting for, if it has no call in flight.
	Awaits string `json:"awaits,omitempty"`
	// The saga is running forward, and a step has succeeded since the saga was last continued.
	Advances bool `json:"advances,omitempty"`
	// The saga engine would refuse to continue the saga.
	NoForward bool `json:"noForward,omitempty"`
	// The saga engine would refuse to undo the saga.
	NoUndo bool `json:"noUndo,omitempty"`
	// The Step that the engine would let an operator resolve, if any.
	Step Step `json:"step,omitzero"`
}

// Step describes a saga step whose call or compensation has failed.
type Step struct {
	// The step's branch id.
	Branch string `json:"branch"`
	// The failure is in the compensation, not in the forward call.
	Undo bool `json:"undo,omitempty"`
	// The step runs another saga. The name, key and input then describe the failing call inside that saga.
	Nested bool `json:"nested,omitempty"`
	// The step's name.
	Name string `json:"name"`
	// The call's idempotency key.
	Key string `json:"key"`
	// The call's input as JSON. A very long input is truncated, and is then not valid JSON.
	Input string `json:"input"`
	// The zero value of the result type that the saga needs, as JSON. It is empty if the saga needs no result.
	Result string `json:"result,omitempty"`
}

// Responder is implemented by resources that respond to inquiries themselves, typically because their work continues
// after a phase-two request has returned.
type Responder interface {
	Inquire(ctx context.Context, xid string) (Report, error)
}

// Message encodes the inquiry as a request. branchID must be unique, because clients merge requests for the same
// branch.
func (q Inquiry) Message(branchID int64) protocol.Message {
	data, _ := json.Marshal(q) // cannot fail: q has only strings
	return &protocol.BranchCommit{BranchOrder: protocol.BranchOrder{
		XID: inquiryMarker, ResourceID: inquiryMarker, Type: q.Type, ApplicationData: string(data), BranchID: branchID,
	}}
}

// ParseInquiry decodes m if it is an inquiry.
func ParseInquiry(m protocol.Message) (Inquiry, bool) {
	request, ok := m.(*protocol.BranchCommit)
	if !ok || request.XID != inquiryMarker {
		return Inquiry{}, false
	}
	q := Inquiry{Type: request.Type}
	err := json.Unmarshal([]byte(request.ApplicationData), &q)
	return q, err == nil
}

// maxReportBytes limits the size of an encoded Report. It stays below the 32,767 bytes at which Seata's codec truncates a
// message.
const maxReportBytes = 30_000

// Answer encodes the report as the response to an inquiry, and truncates long fields so that it fits. The response is a
// failure, because only failed results carry a message.
func (r Report) Answer(request protocol.Message) protocol.Message {
	data, _ := json.Marshal(r) // cannot fail: r has only strings and booleans
	// Halve the size limit of each long field until the whole report fits.
	for limit := maxReportBytes / 2; len(data) > maxReportBytes && limit > 0; limit /= 2 {
		for _, text := range []*string{&r.Error, &r.Awaits, &r.Step.Input, &r.Step.Result} {
			if len(*text) > limit {
				*text = strings.ToValidUTF8((*text)[:limit], "") + "… (cut)"
			}
		}
		data, _ = json.Marshal(r)
	}
	return &protocol.BranchCommitResult{BranchOutcome: protocol.BranchOutcome{
		TxResult: protocol.Failure(protocol.ExceptionUnknown, inquiryMarker+string(data)),
		XID:      inquiryMarker, BranchID: request.(*protocol.BranchCommit).BranchID,
		Status: protocol.BranchPhaseTwoCommitFailedRetryable,
	}}
}

// ParseReport decodes the response to an inquiry. ok is false if the client does not support inquiries.
func ParseReport(m protocol.Message) (r Report, ok bool) {
	result, ok := m.(*protocol.BranchCommitResult)
	if !ok {
		return r, false
	}
	data, ok := strings.CutPrefix(result.Message, inquiryMarker)
	if !ok {
		return r, false
	}
	err := json.Unmarshal([]byte(data), &r)
	return r, err == nil
}
