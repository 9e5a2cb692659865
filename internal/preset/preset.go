// Package preset defines the numbered sets of safe defaults. Package client documents each safeguard for users.
package preset

import (
	"fmt"
	"sync"
	"sync/atomic"
)

// Safeguard is a safe default, or several of them joined with |.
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

// presets has the safeguards of each number. A released one never changes: append a new one instead.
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

// Provider is a coordinator whose client has a preset.
type Provider interface{ Safeguards() Safeguard }

var (
	mu sync.Mutex
	// clients counts the open clients that have each set of safeguards, and process is the union of these sets.
	clients = map[Safeguard]int{}
	process atomic.Uint32
)

// Adopt adds the safeguards of a client to those of the process, until release is called.
func Adopt(s Safeguard) (release func()) {
	count(s, 1)
	return sync.OnceFunc(func() { count(s, -1) })
}

func count(s Safeguard, delta int) {
	mu.Lock()
	defer mu.Unlock()
	clients[s] += delta
	var union Safeguard
	for set, n := range clients {
		if n > 0 {
			union |= set
		}
	}
	process.Store(uint32(union))
}

// OfProcess returns the safeguards that any open client has. They apply where no client is at hand, as in filters.
func OfProcess() Safeguard { return Safeguard(process.Load()) }
