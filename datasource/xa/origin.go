package xa

import (
	"encoding/json"
	"strconv"
	"strings"
)

// origin records where phase one of a branch ran. It is stored at the coordinator as the branch's application data, and
// comes back with each phase-two request. Java stores application data unchanged and does not interpret it.
//
// A process that must roll back a branch that the database does not know uses the origin to decide whether the branch
// may still be prepared later. That is impossible once the session of phase one has ended.
type origin struct {
	// Process identifies the data source within a process (see registry.process), and Branch is the branch's number
	// within that data source.
	Process string `json:"process"`
	Branch  uint64 `json:"branch"`
	sessionID
}

// sessionID identifies a database session, so that another session can check whether it still exists.
type sessionID struct {
	// Session is the connection id on MySQL, and the backend's pid on PostgreSQL.
	Session int64 `json:"session"`
	// Server and User are the server's and the user's names as MySQL reports them. They are needed because MySQL shows
	// a user only that user's sessions.
	Server string `json:"server,omitempty"`
	User   string `json:"user,omitempty"`
	// Since distinguishes sessions that get the same number at different times. On PostgreSQL it is the session's start
	// time, in Unix microseconds. MySQL numbers sessions from 1 after each restart, so there it is the server's start
	// time, in Unix seconds.
	Since int64 `json:"since"`
	// ReadOnly is true if the server was read-only when the session last checked. A branch on such a session has no
	// writes that a failover could lose. It is set only on MySQL.
	ReadOnly bool `json:"readOnly,omitempty"`
}

// originEnvelope is the JSON form of a branch's application data.
type originEnvelope struct {
	Origin origin `json:"qiao-xa"`
}

// String encodes the origin as application data.
func (o origin) String() string {
	text, _ := json.Marshal(originEnvelope{o}) // numbers and strings always encode
	return string(text)
}

// branchNumberIn returns the origin's Branch from application data that the given process has written. It is much faster
// than originOf.
func branchNumberIn(data, process string) (number uint64, ok bool) {
	for _, prefix := range []string{`{"qiao-xa":{"process":"`, process, `","branch":`} {
		data, ok = strings.CutPrefix(data, prefix)
		if !ok {
			return 0, false
		}
	}
	digits, _, _ := strings.Cut(data, ",")
	number, err := strconv.ParseUint(digits, 10, 64)
	return number, err == nil
}

// originOf parses a branch's application data. ok is false if the data was not written by this package, as for a Java
// branch.
func originOf(data string) (o origin, ok bool) {
	if !strings.HasPrefix(data, `{"qiao-xa":`) {
		return origin{}, false
	}
	var envelope originEnvelope
	if err := json.Unmarshal([]byte(data), &envelope); err != nil || envelope.Origin.Process == "" {
		return origin{}, false
	}
	return envelope.Origin, true
}
