package ext

import (
	"encoding/json"
	"fmt"
	"strings"
)

// CancelOnly is the application data of a try or a compensable call that has not succeeded. A commit request for such a
// branch runs the action's cancel. So the decision about the branch survives restarts, in any coordinator's store:
//
//	{"actionContext":"cancel only","qiao::call":0,"qiao::refused":false,"qiao::data":{"actionContext":{…}}}
//
// The outer action context is a string and not an object. A replica that does not know this form therefore cannot
// decode it, and fails the request instead of confirming the branch.
type CancelOnly struct {
	// Call is normally 0. Seata's coordinator sends no commit request for a compensable call, so a TCC branch is added to
	// compensate a failed call. Call is then the id of the call's own branch.
	Call int64
	// Refused is true if a database has refused a write of the try, because no fence protected it.
	Refused bool
	// Data is the application data of the try or the call, a JSON object.
	Data string
}

const cancelOnlyPrefix = `{"actionContext":"cancel only",`

// String encodes c.
func (c CancelOnly) String() string {
	return fmt.Sprintf(cancelOnlyPrefix+`"qiao::call":%d,"qiao::refused":%t,"qiao::data":%s}`, c.Call, c.Refused, c.Data)
}

// IsCancelOnly reports whether application data has the form of [CancelOnly].
func IsCancelOnly(applicationData string) bool {
	return strings.HasPrefix(applicationData, cancelOnlyPrefix)
}

// ParseCancelOnly decodes application data. If the data has another form, ok is false, and c.Data is the data itself.
func ParseCancelOnly(applicationData string) (c CancelOnly, ok bool) {
	if !IsCancelOnly(applicationData) {
		return CancelOnly{Data: applicationData}, false
	}
	var fields struct {
		Call    int64           `json:"qiao::call"`
		Refused bool            `json:"qiao::refused"`
		Data    json.RawMessage `json:"qiao::data"`
	}
	if err := json.Unmarshal([]byte(applicationData), &fields); err != nil {
		return CancelOnly{Data: applicationData}, false
	}
	return CancelOnly{Call: fields.Call, Refused: fields.Refused, Data: string(fields.Data)}, true
}
