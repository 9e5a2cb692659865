// Package safeguard names the SDK's safety checks that a program can turn off. Package client documents each of them
// for users. The other safety checks have no switch.
package safeguard

import "errors"

// ErrIndependentCoordinators marks the client's refusal of nodes that share no row locks. The refusal matches
// tm.ErrUnavailable, but it is no outage, so it must not make tm.DegradeCheck give up transactions.
var ErrIndependentCoordinators = errors.New("independent coordinators")

// Set is a bit set of safeguards, combined with |. Code stores the set that is turned off, so that the zero value is safe.
type Set uint32

// The safeguards.
const (
	CheckedCommits   Set = 1 << iota // commit only if the branches match the work that the initiator knows of
	StrictWrites                     // refuse unintended writes outside of global transactions
	CommittedReads                   // make queries under AT return committed values, and refuse lost updates
	PreparedBranches                 // roll back if a Seata client has reported an XA branch as failed
	LiveInitiators                   // roll back soon after the process that began the transaction has died
	FailFast                         // fail new transactions early while no coordinator is connected
)

// Has reports whether s includes any of others.
func (s Set) Has(others Set) bool { return s&others != 0 }

// Provider is implemented by the coordinator connections of package client.
type Provider interface {
	// Without returns the safeguards that the client has turned off.
	Without() Set
}
