// Package preset defines the SDK's safeguards and presets. A safeguard is an optional safety check or safe default, and
// a preset is a numbered set of safeguards that never changes once it is released. Package client documents each
// safeguard for users.
package preset

import (
	"fmt"
	"sync"
	"sync/atomic"
)

// Safeguard is a bit set of one or more safeguards, combined with |.
type Safeguard uint32

// The safeguards.
const (
	CheckedCommits   Safeguard = 1 << iota // commit only if the branches match the work that the initiator knows of
	FinishedCalls                          // fail code that returns while one of its calls is still running
	FreshReplies                           // fail a retry that seems to have received a cached reply
	LastingTasks                           // let a function of tm.Go continue when its parent context is cancelled
	PreparedBranches                       // roll back if a Seata client has reported an XA branch as failed
	LiveInitiators                         // roll back soon after the process that began the transaction has died
	StrictWrites                           // refuse unintended writes outside of global transactions
	LockedReads                            // make queries under AT lock their rows
	DecidedAnswers                         // fail a statement whose result depends on a row that may still be rolled back
	SuccessfulCalls                        // extend CheckedCommits to Java services and others that do not report their work
	CommittedReads                         // make queries under AT wait for the transactions that have changed their rows
	FailFast                               // fail new transactions early while no coordinator is connected
	// TestedReceipts makes server/txtest fail for a call that succeeds without a
	// receipt, the reply header that lists the called service's work. It has no
	// effect in production, and tests turn it off with Flow.Skip, so package client
	// does not export it.
	TestedReceipts
	OneCoordinator  // refuse a list of nodes that belong to independent coordinators
	KeptUndoRecords // keep leftover undo records longer
	SettledSagas    // among other things, compensate a successful saga's steps whose outcome is unknown
	HandledErrors   // roll back if a Java handler threw an exception but replied with success
	TimelyConflicts // end a Dubbo provider's lock waits before its consumer times out
)

// presets holds the safeguards of each preset, indexed by its number. Never change a released preset; append a new one
// instead.
var presets = [...]Safeguard{
	0,
	CheckedCommits | FinishedCalls | FreshReplies | LastingTasks | PreparedBranches | LiveInitiators | StrictWrites | LockedReads | DecidedAnswers | SuccessfulCalls,
	CheckedCommits | FinishedCalls | FreshReplies | LastingTasks | PreparedBranches | LiveInitiators | StrictWrites | CommittedReads | DecidedAnswers | SuccessfulCalls |
		FailFast | TestedReceipts | OneCoordinator | KeptUndoRecords | SettledSagas | HandledErrors | TimelyConflicts,
}

// Numbered returns the safeguards of a preset. Number 0 has none.
func Numbered(n int) (Safeguard, error) {
	if n < 0 || n >= len(presets) {
		return 0, fmt.Errorf("there is no preset %d: the newest of this SDK is %d", n, len(presets)-1)
	}
	return presets[n], nil
}

// Has reports whether s includes any of others.
func (s Safeguard) Has(others Safeguard) bool { return s&others != 0 }

// Provider is implemented by coordinator connections that expose the safeguards of their client.
type Provider interface{ Safeguards() Safeguard }

var (
	mu sync.Mutex
	// clientCounts counts the open clients that have each set of safeguards.
	clientCounts = map[Safeguard]int{}
	// processSafeguards is the union of these sets.
	processSafeguards atomic.Uint32
)

// Adopt adds the safeguards of a client to those of the process, until release is called.
func Adopt(s Safeguard) (release func()) {
	countClient(s, 1)
	return sync.OnceFunc(func() { countClient(s, -1) })
}

// countClient adds delta to the number of clients with safeguards s, and recomputes processSafeguards.
func countClient(s Safeguard, delta int) {
	mu.Lock()
	defer mu.Unlock()
	clientCounts[s] += delta
	var union Safeguard
	for set, n := range clientCounts {
		if n > 0 {
			union |= set
		}
	}
	processSafeguards.Store(uint32(union))
}

// OfProcess returns the union of the safeguards of all open clients. It is for code that has no reference to a client,
// such as RPC filters.
func OfProcess() Safeguard { return Safeguard(processSafeguards.Load()) }
