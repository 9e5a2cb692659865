package advice

import (
	"encoding/json"
	"fmt"
	"strings"

	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/server/operator"
	"github.com/qiao-tx/qiao/server/txn"
)

var askByKind = map[operator.Kind]txn.Ask{
	operator.Retry: txn.AskRetry, operator.Stop: txn.AskStop, operator.Resume: txn.AskResume,
	operator.Rollback: txn.AskRollback, operator.Resolve: txn.AskResolve,
}

// AskOf returns the state machine's name for an action.
func AskOf(kind operator.Kind) txn.Ask { return askByKind[kind] }

// Length limits for the text fields of an action, in bytes.
const (
	maxReasonBytes = 2000
	maxWhoBytes    = 200
	maxResultBytes = 8000
)

// Check validates an action on the transaction with XID x. It trims white space from the action's Reason and Who. If
// the action is malformed, the error says how to correct it.
func Check(x string, a *operator.Action) error {
	badRequest := func(remedy, message string) error {
		return &operator.Error{Code: operator.CodeBadRequest, Message: message, Remedy: remedy}
	}
	a.Reason = strings.TrimSpace(a.Reason)
	a.Who = strings.TrimSpace(a.Who)
	_, _, err := xid.Parse(x)
	switch {
	case err != nil:
		return badRequest("an XID has the form host:port:number, as in the services' logs; qiao tx show finds it by a business key", err.Error())
	case askByKind[a.Kind] == 0:
		return badRequest("use retry, stop, resume, rollback or resolve", fmt.Sprintf("there is no action %.80q", a.Kind))
	case a.Reason == "":
		return badRequest("say why: others will read it", "the reason is missing")
	case len(a.Reason) > maxReasonBytes || len(a.Who) > maxWhoBytes:
		return badRequest(fmt.Sprintf("at most %d and %d bytes are kept", maxReasonBytes, maxWhoBytes), "the reason or the name is too long")
	case (a.Kind == operator.Resolve) != (a.Branch != 0):
		return badRequest("name the branch for resolve, and for nothing else", "the action and the branch do not fit together")
	case a.Result != "" && a.Kind != operator.Resolve:
		return badRequest("leave the result out", "only resolve takes a result")
	case len(a.Result) > maxResultBytes:
		return badRequest(fmt.Sprintf("at most %d bytes are allowed", maxResultBytes), "the result is too long")
	case a.Result != "" && !json.Valid([]byte(a.Result)):
		return badRequest(`write it as qiao tx show describes it; a string needs its quotes, as in '"ch_17"'`, "the result is not JSON")
	}
	return nil
}
