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

// String encodes the origin as application data.
func (o origin) String() string {
	text, _ := json.Marshal(map[string]origin{"qiao-xa": o}) // numbers and strings always encode
	return string(text)
}

// branchNumberIn returns the origin's Branch from application data that the given process has written. It is much faster
// than originOf.
func branchNumberIn(data, process string) (number uint64, ok bool) {
	rest, ok := strings.CutPrefix(data, `{"qiao-xa":{"process":"`+process+`","branch":`)
	digits, _, _ := strings.Cut(rest, ",")
	number, err := strconv.ParseUint(digits, 10, 64)
	return number, ok && err == nil
}

// originOf parses a branch's application data. ok is false if the data was not written by this package, as for a Java
// branch.
func originOf(data string) (o origin, ok bool) {
	if !strings.HasPrefix(data, `{"qiao-xa":`) {
		return origin{}, false
	}
	var envelope struct {
		Origin origin `json:"qiao-xa"`
	}
	if err := json.Unmarshal([]byte(data), &envelope); err != nil || envelope.Origin.Process == "" {
		return origin{}, false
	}
	return envelope.Origin, true
}
