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
	CheckedCommits Safeguard = 1 << iota
	FinishedCalls
	FreshReplies
	LastingTasks
	PreparedBranches
	LiveInitiators
	StrictWrites
	LockedReads
	DecidedAnswers
	SuccessfulCalls
	CommittedReads
	FailFast
	// TestedReceipts makes server/txtest fail for a call that succeeds without a receipt. It has no effect in production,
	// and tests turn it off with Flow.Skip, so package client does not export it.
	TestedReceipts
	OneCoordinator
	KeptUndoRecords
	SettledSagas
	HandledErrors
	TimelyConflicts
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
