package ext

import (
	"context"
	"encoding/json"
	"strings"

	"github.com/qiao-tx/qiao/protocol"
)

// inquiryMarker is the XID and the resource of an inquiry, and the prefix of its answer.
const inquiryMarker = "qiao::inquiry"

// Inquiry asks a client what it is doing for a transaction, before an operator is advised to work by hand. It is a
// BranchCommit whose XID and resource are `qiao::inquiry`, with a random branch id, the resource's branch type, and
// this JSON as its application data. The answer must account for all earlier phase-two requests on the connection.
// A client that answers without a Report gets no further inquiry.
type Inquiry struct {
	// The transaction. Without one, the client should read its text for `qiao-databases` again.
	XID string `json:"xid"`
	// The resource that is asked.
	Resource string              `json:"resource"`
	Type     protocol.BranchType `json:"-"`
}

// Report answers an Inquiry. It is a failed BranchCommitResult with the status PhaseTwo_CommitFailed_Retryable, whose
// message is `qiao::inquiry` followed by this JSON, of at most 30,000 bytes.
type Report struct {
	// A call is queued or in flight, or the saga is running.
	Busy bool `json:"busy,omitempty"`
	// Why the process cannot tell.
	Error string `json:"error,omitempty"`
	// Failed is set by the coordinator: every process that it asked knows inquiries, and gave an error or no answer.
	Failed bool `json:"-"`
	// A description of the signals and timers for which a saga with no call in flight waits.
	Awaits string `json:"awaits,omitempty"`
	// The saga is going forward, and a step has succeeded since it was last continued.
	Advances bool `json:"advances,omitempty"`
	// The engine would refuse to continue the saga.
	NoForward bool `json:"noForward,omitempty"`
	// The engine would refuse to undo it.
	NoUndo bool `json:"noUndo,omitempty"`
	// The Step that the engine would let an operator resolve, if any.
	Step Step `json:"step,omitzero"`
}

// Step is a step of a saga whose call, or whose compensation, has failed.
type Step struct {
	// Its branch id.
	Branch string `json:"branch"`
	// The compensation has failed.
	Undo bool `json:"undo,omitempty"`
	// The step runs another saga. Name, key and input are those of the call that fails in there.
	Nested bool `json:"nested,omitempty"`
	// Its name.
	Name string `json:"name"`
	// The call's idempotency key.
	Key string `json:"key"`
	// The call's input as JSON, unless it had to be cut.
	Input string `json:"input"`
	// The zero value of the result that the saga needs, as JSON; empty if it needs none.
	Result string `json:"result,omitempty"`
}

// Responder is implemented by resources whose work outlasts a phase-two request.
type Responder interface {
	Inquire(ctx context.Context, xid string) (Report, error)
}

// Message encodes the request. branchID must be unique, as clients merge requests for the same branch.
func (q Inquiry) Message(branchID int64) protocol.Message {
	data, _ := json.Marshal(q) // it has only strings
	return &protocol.BranchCommit{BranchOrder: protocol.BranchOrder{
		XID: inquiryMarker, ResourceID: inquiryMarker, Type: q.Type, ApplicationData: string(data), BranchID: branchID,
	}}
}

// ParseInquiry decodes m if it is an inquiry.
func ParseInquiry(m protocol.Message) (Inquiry, bool) {
	o, ok := m.(*protocol.BranchCommit)
	if !ok || o.XID != inquiryMarker {
		return Inquiry{}, false
	}
	q := Inquiry{Type: o.Type}
	err := json.Unmarshal([]byte(o.ApplicationData), &q)
	return q, err == nil
}

// maxAnswer is below the 32,767 bytes at which Seata's codec cuts a message.
const maxAnswer = 30_000

// Answer encodes the report as the response to an inquiry. It is a failure, as only those carry a text.
func (r Report) Answer(request protocol.Message) protocol.Message {
	data, _ := json.Marshal(r) // it has only strings and booleans
	for limit := maxAnswer / 2; len(data) > maxAnswer && limit > 0; limit /= 2 {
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

// ParseReport decodes a response; ok is false if the client does not know inquiries.
func ParseReport(m protocol.Message) (r Report, ok bool) {
	result, ok := m.(*protocol.BranchCommitResult)
	if !ok {
		return r, false
	}
	data, ok := strings.CutPrefix(result.Message, inquiryMarker)
	ok = ok && json.Unmarshal([]byte(data), &r) == nil
	return r, ok
}
