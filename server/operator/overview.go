package operator

import (
	"strings"
	"time"
)

// Overview summarizes the health and activity of the server and its transactions.
type Overview struct {
	Version string    `json:"version"`
	Commit  string    `json:"commit,omitempty"`
	Node    string    `json:"node"`
	Store   string    `json:"store"`
	Started time.Time `json:"started"`
	Now     time.Time `json:"now"`
	Ready   string    `json:"ready"`
	// Open, Branches and Locks count the open transactions, branches and row locks that are currently in the store.
	Open     int64 `json:"open"`
	Branches int64 `json:"branches"`
	Locks    int64 `json:"locks"`
	// Begun, Committed, RolledBack, TimedOut and Conflicts are totals since Started. To get a rate, take the difference
	// between two responses.
	Begun      uint64 `json:"begun"`
	Committed  uint64 `json:"committed"`
	RolledBack uint64 `json:"rolledBack"`
	TimedOut   uint64 `json:"timedOut"`
	Conflicts  uint64 `json:"conflicts"`
	// BeginTimes is a latency histogram of the requests to begin a transaction, since Started. These requests wait for
	// the store. With the embedded log, they wait only while the log is slow.
	BeginTimes []Times `json:"beginTimes"`
	// ForOperator counts the transactions that wait for an operator. Retrying counts the transactions in phase two that
	// wait for a service. Blocking counts the undecided transactions whose locks have recently caused other requests to
	// be refused.
	ForOperator int `json:"forOperator"`
	Retrying    int `json:"retrying"`
	Blocking    int `json:"blocking"`
	// Lingering counts the undecided transactions that have used up half of their timeout. Either they are slow, or a
	// service hangs.
	Lingering int `json:"lingering"`
	// TimeOuts summarizes the transactions that have recently timed out.
	TimeOuts TimeOuts `json:"timeOuts"`
	// Oldest is the open transaction that began first, if there is one.
	Oldest *Transaction `json:"oldest,omitempty"`
	Nodes  []Node       `json:"nodes"`
	// Away lists the resources that transactions are waiting for in phase two.
	Away []Away `json:"away"`
	// HotRows lists the most contended rows, in descending order of conflicts.
	HotRows []HotRow `json:"hotRows,omitempty"`
	// Warnings lists conditions that need an operator's action before they cause a failure.
	Warnings []Warning `json:"warnings"`
	// Notices are faults that cannot affect a transaction, such as a missing history table. They raise no alert.
	Notices []Warning `json:"notices,omitempty"`
	// Hazards lists the last day's signs that transactions may not be atomic, grouped by kind.
	Hazards []Hazards `json:"hazards,omitempty"`
}

// TimeOuts summarizes the global transactions that were rolled back in the last few minutes because they timed out.
type TimeOuts struct {
	Count int `json:"count"`
	// Begun is the number of transactions that began in the same period.
	Begun uint64 `json:"begun"`
	// Last describes the latest transaction that timed out, and how far it had come.
	Last string `json:"last,omitempty"`
}

// Warning describes a condition that needs an operator's attention, and its remedy.
type Warning struct {
	// Node is the address of the affected server. It is empty if the warning is about services.
	Node   string `json:"node"`
	Found  string `json:"found"`
	Remedy string `json:"remedy"`
}

// Times is one bucket of a latency histogram. It counts the durations between the previous bucket's upper bound and its
// own.
type Times struct {
	// Micros is the upper bound in microseconds. The value 0 means that the bucket has no upper bound.
	Micros int64  `json:"micros"`
	Count  uint64 `json:"count"`
}

// Quantile estimates the q-quantile (for example, 0.99 for p99) of the durations that were counted between two
// snapshots of a histogram. The estimate is accurate to a factor of two. ok is false if nothing was counted between the
// snapshots.
func Quantile(before, now []Times, q float64) (below time.Duration, ok bool) {
	counts := make([]uint64, len(now))
	total := uint64(0)
	for i := range now {
		counts[i] = now[i].Count
		if i < len(before) {
			// Stop at zero, because the counts start again when the server restarts.
			counts[i] -= min(before[i].Count, counts[i])
		}
		total += counts[i]
	}
	sum := uint64(0)
	for i, n := range counts {
		sum += n
		if total > 0 && float64(sum) >= q*float64(total) {
			if now[i].Micros == 0 && i > 0 {
				i-- // The last bucket has no upper bound, so return its lower bound.
			}
			return time.Duration(now[i].Micros) * time.Microsecond, true
		}
	}
	return 0, false
}

// Node describes one server of a cluster, or a standalone server.
type Node struct {
	Address string `json:"address"`
	// Role is "leader" or "follower" with the embedded log. With a database or Redis, it is "active" or "standby" while a
	// node is elected, and otherwise "member".
	Role string `json:"role"`
	Self bool   `json:"self"`
	// Problem describes any fault of the node, as seen by the responding node.
	Problem string `json:"problem,omitempty"`
}

// Away describes a resource that is not carrying out its phase-two requests.
type Away struct {
	Resource string    `json:"resource"`
	Since    time.Time `json:"since"`
	// Transactions counts the transactions that wait for the resource. XID identifies one of them.
	Transactions int    `json:"transactions"`
	XID          string `json:"xid"`
	// Application owns the waiting branch of the transaction XID. It is empty if the resource is a whole saga.
	Application string `json:"application,omitempty"`
	Reason      string `json:"reason"`
}

// Service is a connected client.
type Service struct {
	Application string `json:"application"`
	Group       string `json:"group"`
	Address     string `json:"address"`
	Version     string `json:"version"`
	// Node is the server that the client is connected to.
	Node string `json:"node"`
	// Begins is true if the client begins transactions. Resources lists the resources whose phase-two requests the
	// client carries out.
	Begins    bool      `json:"begins"`
	Resources []string  `json:"resources"`
	Since     time.Time `json:"since"`
	// LacksSafeguards means that the service was built with the previous release of the Go SDK, and runs without some or
	// all of the safeguards.
	LacksSafeguards bool `json:"lacksSafeguards,omitempty"`
}

// Setting is one setting of the server, without its secrets.
type Setting struct {
	Name  string `json:"name"`
	Value string `json:"value"`
	// From is the source of the value: "default", a file and line, an environment variable or a flag.
	From string `json:"from"`
}

// Page is one part of a list. Next, if not empty, is the cursor of the next page. A page may have few or no items even
// though more pages follow, because the server examines a limited number of transactions for each page.
type Page[T any] struct {
	Items []T    `json:"items"`
	Next  string `json:"next,omitempty"`
}

// Codes of an Error.
const (
	CodeBadRequest  = "bad_request"
	CodeNotFound    = "not_found"
	CodeConflict    = "conflict"
	CodeRefused     = "refused"
	CodeForbidden   = "forbidden"
	CodeLogin       = "login" // the user is not logged in, or the session has ended
	CodeTooMany     = "too_many"
	CodeUnavailable = "unavailable"
)

// Error is the body of every error response.
type Error struct {
	// Code identifies the error for programs: "bad_request", "not_found", "conflict", "refused", "forbidden", "login",
	// "too_many" or "unavailable".
	Code    string `json:"code"`
	Message string `json:"message"`
	// Remedy explains how to fix the problem, often with a command.
	Remedy string `json:"remedy,omitempty"`
}

func (e *Error) Error() string {
	switch {
	case e.Remedy == "":
		return e.Message
	case strings.Contains(e.Message, "\n"):
		return e.Message + "\n" + e.Remedy
	}
	return e.Message + ": " + e.Remedy
}
