package ext

import (
	"cmp"
	"encoding/json"
	"strings"

	"github.com/qiao-tx/qiao/protocol"
)

// Guarded reports whether the application data of an AT branch promises that Java either undoes its record exactly or
// fails to read it.
func Guarded(applicationData string) bool {
	return strings.Contains(applicationData, `"qiao-guarded":true`)
}

// WithoutOrigin returns the application data with which any service takes a missing undo record for undone. A resource
// of the application's own keeps its data.
func WithoutOrigin(applicationData string) string {
	switch {
	case !strings.HasPrefix(applicationData, originPrefix):
		return applicationData
	case BranchResolved.In(applicationData):
		return "{" + string(BranchResolved) + "}"
	}
	return ""
}

// DatabaseOf returns the element of Hello.Databases that the service of an AT branch had when it opened its data source,
// or "" if the application data has none.
func DatabaseOf(applicationData string) string {
	var data struct {
		Origin struct {
			Server string `json:"server"`
		} `json:"qiao-origin"`
	}
	if !strings.HasPrefix(applicationData, originPrefix) || json.Unmarshal([]byte(applicationData), &data) != nil {
		return ""
	}
	return data.Origin.Server
}

const originPrefix = `{"qiao-origin":`

// BranchFlag is a member of the application data of an AT branch. The flags decide what a rollback does about rows that
// it finds already undone.
type BranchFlag string

// The service sets BranchChecked at the registration. The coordinator adds the others to a request to roll back.
const (
	BranchChecked  BranchFlag = `"qiao-checked":true`  // Such rows stop the rollback.
	BranchRetried  BranchFlag = `"qiao-retried":true`  // It has stopped for an operator before, so they are not reported.
	BranchResolved BranchFlag = `"qiao-resolved":true` // An operator vouches for them.
)

// BranchUnchanged marks a branch whose undo record shows no change, so that it only holds locks. Unlike one with
// LocksOnlyData, it has that record, and every service finishes it as usual.
const BranchUnchanged BranchFlag = `"qiao-unchanged":true`

// AddTo sets the flag, unless the data is Java's or the application's own.
func (f BranchFlag) AddTo(applicationData string) string {
	if !strings.HasPrefix(applicationData, originPrefix) {
		return applicationData
	}
	return applicationData[:len(applicationData)-1] + "," + string(f) + "}"
}

// In reports whether the flag is set.
func (f BranchFlag) In(applicationData string) bool {
	return strings.Contains(applicationData, string(f))
}

const requestKeyPrefix = `{"qiao-request":`

// WithRequestKey adds a request key to the application data of an AT or XA branch, unless that is no JSON object. This is
// the place for the keys of all clients but the Go SDK: every release takes a branch with a key of its own for the SDK's.
func WithRequestKey(applicationData, key string) string {
	members, isObject := strings.CutPrefix(strings.TrimSpace(cmp.Or(applicationData, "{}")), "{")
	if !isObject || !json.Valid([]byte("{"+members)) {
		return applicationData
	}
	if strings.TrimSpace(members) != "}" {
		members = "," + members
	}
	quoted, _ := json.Marshal(key) // a string cannot fail
	return requestKeyPrefix + string(quoted) + members
}

// MoveRequestKey applies WithRequestKey to a registration, so that its branch is not taken for the Go SDK's.
func MoveRequestKey(b *protocol.BranchRegister, h Head) {
	if key := h[protocol.HeadRequest]; key != "" && KeyMeansGoSDK(b.Type) {
		b.ApplicationData = WithRequestKey(b.ApplicationData, key)
		delete(h, protocol.HeadRequest)
	}
}

// RequestKeyIn returns the key that WithRequestKey has added to the data of a branch of type t, or "".
func RequestKeyIn(t protocol.BranchType, applicationData string) string {
	value, found := strings.CutPrefix(applicationData, requestKeyPrefix)
	if !found || !KeyMeansGoSDK(t) {
		return ""
	}
	var key string
	_ = json.NewDecoder(strings.NewReader(value)).Decode(&key) // what is no string is no key
	return key
}

// KeyMeansGoSDK reports whether the coordinator treats a branch of type t differently if it is stored with a request key.
func KeyMeansGoSDK(t protocol.BranchType) bool { return t == protocol.TypeAT || t == protocol.TypeXA }

// LocksOnlyData is the application data of an AT branch that only holds row locks, and never has an undo record. It is
// Guarded and has no origin, so any service on the database can finish it.
const LocksOnlyData = `{"qiao-locks-only":true,"qiao-guarded":true}`

const locksOnlyMember = `"qiao-locks-only":true`

// WithLocksOnly marks the application data of an XA branch that has changed nothing. It must be a JSON object with a member.
func WithLocksOnly(applicationData string) string {
	return strings.TrimSuffix(applicationData, "}") + "," + locksOnlyMember + "}"
}

// LocksOnly reports whether a branch has LocksOnlyData, or the mark of WithLocksOnly.
func LocksOnly(applicationData string) bool {
	return strings.Contains(applicationData, locksOnlyMember)
}
