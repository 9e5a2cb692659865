package ext

import (
	"cmp"
	"encoding/json"
	"strings"

	"github.com/qiao-tx/qiao/protocol"
)

// Seata's protocol lets a service attach a text, the application data, to each
// branch that it registers. The coordinator stores that text, and returns it in the
// branch's phase-two requests. This file reads and edits the JSON members that Qiao
// puts there. The data of an AT branch from the Go SDK looks like this:
//
//	{"qiao-origin":{"server":"…","app":"…"},"qiao-guarded":true}
//
// The origin identifies the database server and the application that ran phase one.
// A service that is asked to roll the branch back, and finds no undo record, uses
// the origin to tell whether it has looked in the right database.
//
// Qiao writes the members in a fixed form without spaces, so most functions here
// search the text instead of parsing it.

// Guarded reports whether the application data of an AT branch has the flag qiao-guarded. With this flag, the Go SDK
// guarantees that a Java service either undoes the branch's undo record exactly or fails to read the record. The
// coordinator may therefore offer the rollback to a Java service.
func Guarded(applicationData string) bool {
	return strings.Contains(applicationData, `"qiao-guarded":true`)
}

// WithoutOrigin returns the application data of an AT branch without its origin. The
// coordinator uses it when an operator resolves a rollback that has stopped. Without
// an origin, any service that finds no undo record treats the branch as rolled back.
// Of the flags, only BranchResolved is kept. Data that has no origin, such as the
// data of an application-defined resource, is returned unchanged.
func WithoutOrigin(applicationData string) string {
	switch {
	case !strings.HasPrefix(applicationData, originPrefix):
		return applicationData
	case BranchResolved.In(applicationData):
		return "{" + string(BranchResolved) + "}"
	}
	return ""
}

// DatabaseOf returns the database identity in the application data of an AT branch, or "" if there is none. The
// identity is the element of Hello.Databases that the branch's service determined when it opened its data source.
func DatabaseOf(applicationData string) string {
	var data struct {
		Origin struct {
			Server string `json:"server"`
		} `json:"qiao-origin"`
	}
	if !strings.HasPrefix(applicationData, originPrefix) {
		return ""
	}
	if err := json.Unmarshal([]byte(applicationData), &data); err != nil {
		return ""
	}
	return data.Origin.Server
}

// originPrefix starts the application data that the Go SDK writes for an AT branch.
const originPrefix = `{"qiao-origin":`

// BranchFlag is a JSON member that can be added to the application data of an AT branch.
type BranchFlag string

// These flags control how a rollback treats rows that are already undone, that is,
// rows that already equal their before image. The service sets BranchChecked when it
// registers a branch of a checked transaction, which is a transaction that has opted
// in to strict checks of its atomicity. The coordinator adds the other two flags to
// a rollback request.
const (
	BranchChecked  BranchFlag = `"qiao-checked":true`  // Already undone rows stop the rollback.
	BranchRetried  BranchFlag = `"qiao-retried":true`  // The rollback has stopped before, so the rows are not reported again.
	BranchResolved BranchFlag = `"qiao-resolved":true` // An operator has confirmed that the rows are correct.
)

// BranchUnchanged marks a branch whose undo record shows no change, so the branch only holds locks. Unlike a branch
// with LocksOnlyData, it does have an undo record, and every service runs its phase two as usual.
const BranchUnchanged BranchFlag = `"qiao-unchanged":true`

// AddTo returns the application data with the flag added. Data without an origin comes from Java or from the
// application itself, and is returned unchanged.
func (f BranchFlag) AddTo(applicationData string) string {
	if !strings.HasPrefix(applicationData, originPrefix) {
		return applicationData
	}
	withoutClosingBrace := applicationData[:len(applicationData)-1]
	return withoutClosingBrace + "," + string(f) + "}"
}

// In reports whether the application data contains the flag.
func (f BranchFlag) In(applicationData string) bool {
	return strings.Contains(applicationData, string(f))
}

// requestKeyPrefix starts the application data after WithRequestKey has added a key as its first member.
const requestKeyPrefix = `{"qiao-request":`

// WithRequestKey adds a request key, the idempotency key of a branch registration, to the application data of an AT or
// XA branch. Data that is neither empty nor a JSON object is returned unchanged.
//
// The request keys of all clients other than the Go SDK are stored this way. A
// stored branch also has a field of its own for the key. But every release of the
// coordinator assumes that an AT or XA branch with a key in that field comes from
// the Go SDK, and chooses the services for its phase two accordingly.
func WithRequestKey(applicationData, key string) string {
	object := strings.TrimSpace(cmp.Or(applicationData, "{}"))
	members, isObject := strings.CutPrefix(object, "{") // members keeps the closing brace
	if !isObject || !json.Valid([]byte("{"+members)) {
		return applicationData
	}
	if strings.TrimSpace(members) != "}" {
		members = "," + members
	}
	quoted, _ := json.Marshal(key) // encoding a string cannot fail
	return requestKeyPrefix + string(quoted) + members
}

// MoveRequestKey moves the request key of an AT or XA registration from the head map into the application data, so that
// the branch is not mistaken for a branch of the Go SDK. See WithRequestKey.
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
	_ = json.NewDecoder(strings.NewReader(value)).Decode(&key) // the key stays empty if the value is not a string
	return key
}

// KeyMeansGoSDK reports whether the coordinator assumes that a branch of type t comes from the Go SDK if the branch is
// stored with a request key.
func KeyMeansGoSDK(t protocol.BranchType) bool { return t == protocol.TypeAT || t == protocol.TypeXA }

// LocksOnlyData is the application data of an AT branch that only holds row locks, and never has an undo record. The
// data is Guarded and has no origin, so any service that uses the database can run the branch's phase two.
const LocksOnlyData = `{"qiao-locks-only":true,"qiao-guarded":true}`

const locksOnlyMember = `"qiao-locks-only":true`

// WithLocksOnly marks the application data of an XA branch to show that the branch has changed nothing. The data must
// be a non-empty JSON object.
func WithLocksOnly(applicationData string) string {
	return strings.TrimSuffix(applicationData, "}") + "," + locksOnlyMember + "}"
}

// LocksOnly reports whether the application data is LocksOnlyData or was marked by WithLocksOnly.
func LocksOnly(applicationData string) bool {
	return strings.Contains(applicationData, locksOnlyMember)
}
