package lockqueue

import (
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/storage"
)

// This file defines the inputs and outputs of the lock queue, a pure state machine
// that orders the requests for global row locks. The coordinator sends it events,
// and carries out the effects that it returns.
//
// Each row has a line of waiting requests (Waiter). When a request's turn comes, the
// coordinator makes a try: one attempt against the locks in the store. A reservation
// is a request that a client sends before its SQL statement touches the rows. If its
// try finds the rows free, it gets a grant, an in-memory lease that other
// transactions treat as a lock. A placeholder keeps a place in line for a client
// that polls instead of waiting.
//
// For example, B reserves a row that A has locked. B's try ends with Conflict, and B
// waits. After A's commit, Released wakes B. Its second try ends with Free, and the
// effect Grant tells the coordinator to reply to B.

// Event is an input of Queue.Step. All times in events are in milliseconds.
type Event interface{ event() }

// Events in the life of one request. A contended request typically goes through Arrive, Enqueue and Resume, and then
// through Conflict, Free or Leave, depending on the outcome of its try in the store.
type (
	// Arrive submits a new request. If no other request wants its rows, it normally goes straight to the store. With
	// Always set, it enters the queue even then, so that its rows are not granted to another transaction while the
	// store handles the request.
	Arrive struct {
		Waiter *Waiter
		Always bool
		Now    int64
	}
	// Enqueue puts the Waiter into the lines of its rows. The coordinator sends it in response to the effect Enter.
	Enqueue struct {
		Waiter *Waiter
		_      padding
	}
	// Adopt moves a request into the queue from the fast path, the coordinator's record of requests for uncontended
	// rows. The request already has its grant if Granted is set, and is being tried otherwise. Adopt has no effects.
	Adopt struct {
		Waiter  *Waiter
		Granted bool
	}
	// Resume checks a woken request against the current grants. The coordinator sends it in response to the effect
	// Wake.
	Resume struct {
		Waiter *Waiter
		Now    int64
	}
	// Conflict reports that a Try ran into the lock Held.
	Conflict struct {
		Waiter  *Waiter
		Held    *storage.LockHeld
		Handoff Handoff
		Now     int64
		// Restores holds the shared rows of a holder that is rolling back. It is nil if they are unknown.
		Restores map[storage.RowKey]bool
	}
	// Free reports that a Try found the rows free, and asks for a grant on them.
	Free struct {
		Waiter *Waiter
		Now    int64
	}
	// Leave reports that a Try has ended with a reply that is neither a conflict nor a grant, such as a successful
	// registration.
	Leave struct {
		Waiter *Waiter
		_      padding
	}
)

// padding keeps an event struct from consisting of a single pointer. An interface stores a struct of that shape
// directly, and the compiler would then move every argument of Step to the heap.
type padding byte

// Handoff indicates whether a conflicting lock may belong to a commit whose rows have already been granted to the next
// writer.
//
// On a store that writes in order, the next reservation is granted while the holder's commit is still being written.
// The new writer's registration can then run into the old lock, and should wait for that write instead of failing.
type Handoff uint8

// The values of Handoff.
const (
	NoHandoff       Handoff = iota // the store does not write in order, so there are no handoffs
	HandoffPossible                // the holder's commit may have been written just now
	HandoffPending                 // the holder's commit is being written
)

// Events that concern a whole global transaction, identified by XID.
type (
	// Decided reports that the transaction's commit or rollback has been decided, so it no longer waits for any row.
	Decided struct {
		XID    string
		Status protocol.GlobalStatus
	}
	// Committing reports that the transaction's commit is being written. Its rows may already be granted to waiting
	// reservations.
	Committing struct{ XID string }
	// Released reports that the transaction has been decided, or has released locks after its decision. It ends the
	// transaction's reservations, placeholders and grants, and wakes the requests that the transaction blocked.
	Released struct{ XID string }
	// ReleaseHolder ends the reservations of one local transaction, which Holder names.
	ReleaseHolder struct{ XID, Holder string }
	// AwaitDecision reports that the transaction is waiting for the holder of the lock Held to commit or roll back. The
	// wait takes place outside the queue, and the transaction can normally continue without the decision. The effect
	// Yield ends the wait.
	AwaitDecision struct {
		XID  string
		Held *storage.LockHeld
		Now  int64
		// Required means that the waiter fails without the decision, so it is asked to yield only in a deadlock.
		Required bool
	}
	// GrantedElsewhere reports that the fast path has granted rows to the transaction, or that it skips those it was refused.
	// The queue forgets its last refusal.
	GrantedElsewhere struct{ XID string }
	// RefusedElsewhere reports that a client has refused rows to the transaction. The queue records the refusal
	// for [Queue.Refusal].
	RefusedElsewhere struct {
		XID      string
		Conflict ext.Conflict
		Now      int64
	}
)

// Events that concern the whole node.
type (
	// Disconnect ends the reservations that were made over a client's connection.
	Disconnect struct{ Client string }
	// Recheck wakes all blocked requests for another try. It is needed when several
	// nodes share an SQL or Redis store, because this node is not notified when
	// another node releases locks.
	Recheck struct{}
	// Tick ends the grants and waits whose deadlines have passed.
	Tick struct{ Now int64 }
	// Close starts the shutdown of the queue. After it, no request begins to wait.
	Close struct{}
)

func (Arrive) event()           {}
func (Enqueue) event()          {}
func (Adopt) event()            {}
func (Resume) event()           {}
func (Conflict) event()         {}
func (Free) event()             {}
func (Leave) event()            {}
func (Decided) event()          {}
func (Committing) event()       {}
func (Released) event()         {}
func (ReleaseHolder) event()    {}
func (AwaitDecision) event()    {}
func (GrantedElsewhere) event() {}
func (RefusedElsewhere) event() {}
func (Disconnect) event()       {}
func (Recheck) event()          {}
func (Tick) event()             {}
func (Close) event()            {}

// Effect is an output of Queue.Step: an instruction to the coordinator. Its Action determines which other fields are
// set. It is a struct rather than an interface to avoid allocations.
type Effect struct {
	Action Action
	Waiter *Waiter
	Held   *storage.LockHeld
	Row    storage.RowKey
	Reason string
}

// Action is the kind of an Effect.
type Action uint8

const (
	// Enter asks the coordinator to take the Waiter's rows off the fast path, and then to send Enqueue. Only Adopt
	// events may come in between.
	Enter Action = iota
	// Exit reports that the Waiter has left the queue, so the fast path may handle its rows again.
	Exit
	// Wake asks the coordinator to send Resume. It must carry out the earlier effects first, because they may grant the
	// Waiter's rows to another request.
	Wake
	// Try asks the coordinator to run the request against the store, and to report the outcome with Conflict, Free or
	// Leave.
	Try
	// Grant asks the coordinator to reply that the Waiter has been granted its rows.
	Grant
	// Refuse asks the coordinator to reply with the lock conflict Held. Reason describes the deadlock, if there is one.
	Refuse
	// Waited reports that the Waiter's wait for Row has ended without a refusal. It is used for statistics.
	Waited
	// Yield asks the coordinator to make the sender of AwaitDecision stop waiting. Reason explains why.
	Yield
)
