// Package callfault injects faults into the calls that a transaction makes. It lets server/txtest lose replies, repeat
// calls and delay replies without any change to the application. It also notifies txtest of calls that succeed without
// a receipt, the reply header that lists the work of the called service, and of queries that have lost their context.
//
// A test installs a [Plan] with [Install], and the SDK calls [Inject] before each call. A plan applies only to the
// transactions of one coordinator, so tests can run in parallel. Outside of tests no plan is installed, and each hook
// costs one atomic load.
package callfault

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"

	"github.com/qiao-tx/qiao/protocol/xid"
)

// Kind is the type of a call.
type Kind uint8

// The kinds of calls.
const (
	// RPC is a unary call to another service.
	RPC Kind = iota
	// Step is a step of a saga that has a compensation.
	Step
	// FinalStep is a step of a saga that has no compensation.
	FinalStep
	// Compensation undoes a step.
	Compensation
)

// Fault is the failure that is injected into a call.
type Fault uint8

// The faults.
const (
	None Fault = iota
	// LoseReply runs the call, but returns an error to its caller.
	LoseReply
	// Repeat runs the call twice and returns the second reply, as a retrying proxy does.
	Repeat
)

// Plan chooses the fault of a call in transaction x.
type Plan func(x string, kind Kind, name string) Fault

// Hold is a callback that may block in order to delay the reply of a call that was made with ctx. It returns ctx.Err()
// if ctx ends in the meantime.
type Hold func(ctx context.Context, name string) error

var errReplyLost = errors.New("txtest has lost the reply")

var (
	// installed is set once any hook has been installed. Until then, the hooks skip their lookups.
	installed                                   atomic.Bool
	plans, holds, receiptWatchers, loadWatchers sync.Map // keyed by the coordinator's address
)

// Install applies a plan to the transactions of the coordinator at an address, until remove is called.
func Install(address string, p Plan) (remove func()) {
	plans.Store(address, p)
	installed.Store(true)
	return func() { plans.Delete(address) }
}

// Inject must be called before each call that is made with ctx. If the plan chooses a fault, Inject runs discard, which
// must make the call and drop its reply. If Inject returns an error, the caller must fail with that error. Otherwise it
// makes the call as usual.
func Inject(ctx context.Context, kind Kind, name string, discard func()) error {
	if !installed.Load() {
		return nil
	}
	address, _, _ := xid.Parse(xid.Owner(ctx)) // empty outside of a transaction
	plan, ok := plans.Load(address)
	if !ok {
		return nil
	}
	fault := plan.(Plan)(xid.Owner(ctx), kind, name)
	if fault != None {
		discard()
	}
	if fault == LoseReply {
		return errReplyLost
	}
	return nil
}

// InstallHold applies h to the replies in the transactions of the coordinator at address, until remove is called.
func InstallHold(address string, h Hold) (remove func()) {
	holds.Store(address, h)
	installed.Store(true)
	return func() { holds.Delete(address) }
}

// AwaitReply runs the installed [Hold], if any. It must be called after a unary call
// has received its reply, and before the reply's receipt is accepted. If ctx ends
// during the hold, AwaitReply returns ctx.Err(), and the caller must drop the reply.
func AwaitReply(ctx context.Context, name string) error {
	if !installed.Load() {
		return nil
	}
	address, _, _ := xid.Parse(xid.Owner(ctx))
	hold, ok := holds.Load(address)
	if !ok {
		return nil
	}
	return hold.(Hold)(ctx, name)
}

// WatchReceipts registers the callback missing, until remove is called. [NoReceipt]
// invokes it for calls in the transactions of the coordinator at address.
func WatchReceipts(address string, missing func(name string)) (remove func()) {
	receiptWatchers.Store(address, missing)
	installed.Store(true)
	return func() { receiptWatchers.Delete(address) }
}

// NoReceipt records that a call made with ctx has succeeded without a receipt.
func NoReceipt(ctx context.Context, name string) {
	if !installed.Load() {
		return
	}
	address, _, _ := xid.Parse(xid.Owner(ctx))
	if missing, ok := receiptWatchers.Load(address); ok {
		missing.(func(string))(name)
	}
}

// WatchLoads registers the callback lost, until remove is called. [LostLoad] invokes it for the transactions of the
// coordinator at address.
func WatchLoads(address string, lost func(query string)) (remove func()) {
	loadWatchers.Store(address, lost)
	return func() { loadWatchers.Delete(address) }
}

// LostLoad records that transaction x overwrites a column which it has queried without its context.
func LostLoad(x, query string) {
	address, _, _ := xid.Parse(x)
	if lost, ok := loadWatchers.Load(address); ok {
		lost.(func(string))(query)
	}
}
