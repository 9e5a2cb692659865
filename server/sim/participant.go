package sim

import (
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/server/coordinator"
)

// participant is a simulated resource manager with a single resource.
type participant interface {
	resource() string
	// running is false between a crash and the restart.
	running() bool
	// crash discards the volatile state, and restart continues from the durable state.
	crash()
	restart()
	// work runs phase one of a branch that changes a balance by delta, and calls done with the outcome. If the
	// participant crashes first, done is never called.
	work(in scope, row int, delta int64, done func(ok bool))
	// query sends a lock query.
	query(r request, answered func(lockable bool))
	// handlePhaseTwo carries out a phase-two request and returns the response.
	handlePhaseTwo(order protocol.Message) protocol.Message
	// outcome returns whether a branch was committed or rolled back, or undecided if neither has happened.
	outcome(branchID int64) decision
	// balance returns the total of the participant's money. unfinished describes the leftovers of branches that have
	// not ended.
	balance() int64
	unfinished() []string
}

// process holds the state and behavior that all participants share.
type process struct {
	w    *world
	name string
	// generation increases with each crash, so that callbacks from before the crash can be ignored.
	generation int
	up         bool
	// ended maps a branch ID to the decision that was carried out for it.
	ended map[int64]decision
	// decisions maps an XID to the decision that was received for any of its branches.
	decisions map[string]decision
}

func newProcess(w *world, name string) process {
	return process{w: w, name: name, up: true, ended: make(map[int64]decision), decisions: make(map[string]decision)}
}

func (p *process) resource() string                { return p.name }
func (p *process) running() bool                   { return p.up }
func (p *process) outcome(branchID int64) decision { return p.ended[branchID] }

func (p *process) crash() {
	p.w.logf("%s crashes", p.name)
	p.generation++
	p.up = false
}

// restart brings the process back up, and registers its resource again with every node.
func (p *process) restart() {
	p.w.logf("%s starts", p.name)
	p.up = true
	for _, n := range p.w.nodes {
		if n.up {
			n.coordinator.ResourceUp(p.name)
		}
	}
}

// unlessCrashed wraps a callback so that it is dropped if the process crashes before it runs.
func (p *process) unlessCrashed(f func()) func() {
	generation := p.generation
	return func() {
		if p.up && p.generation == generation {
			f()
		}
	}
}

func (p *process) caller() coordinator.Caller {
	return coordinator.Caller{ClientID: "rm:10.0.1.1:50000", ApplicationID: "rm", Group: "default", Qiao: true}
}

// register registers a branch, with key as the request's idempotency key (request
// key), which may be empty. answered receives nil if there was no response. It is
// not called if the participant has crashed in the meantime.
func (p *process) register(m *protocol.BranchRegister, key string, answered func(*protocol.BranchRegisterResult)) {
	p.registerWith(ext.Register{RequestKey: key}, m, answered)
}

// registerWith is like register, but takes all extensions for the request's head map.
func (p *process) registerWith(e ext.Register, m *protocol.BranchRegister, answered func(*protocol.BranchRegisterResult)) {
	c := call{request: request{from: p.caller(), message: m, head: e.Head()}, tries: 3}
	// AT is exempt, because a duplicate AT branch has no undo record, and its phase
	// two does nothing.
	if e.RequestKey == "" && m.Type != protocol.TypeAT { // Without a request key, a duplicate would register a second branch.
		c.tries = 1
		c.request.once = true
	}
	generation := p.generation
	p.w.call(c, func(answer protocol.Message) {
		if p.generation != generation {
			return
		}
		result, _ := answer.(*protocol.BranchRegisterResult)
		answered(result)
	})
}

// query implements participant. A missing response counts as a refusal. answered is not called after a crash.
func (p *process) query(r request, answered func(lockable bool)) {
	generation := p.generation
	p.w.call(call{request: r, tries: 2}, func(answer protocol.Message) {
		if p.generation != generation {
			return
		}
		result, _ := answer.(*protocol.GlobalLockQueryResult)
		answered(result != nil && result.Code == protocol.ResultSuccess && result.Lockable)
	})
}

// reportFailed reports to the coordinator that phase one of a branch has failed. Under AT, a client may also send this
// report when it does not know the outcome.
func (p *process) reportFailed(m *protocol.BranchRegister, branchID int64) {
	p.w.call(call{tries: 2, request: request{from: p.caller(), message: &protocol.BranchReport{
		XID: m.XID, BranchID: branchID, ResourceID: p.name, Type: m.Type, Status: protocol.BranchPhaseOneFailed,
	}}}, func(protocol.Message) {})
}

// end records that a branch has ended, and checks that its transaction has not received the opposite decision (I1).
func (p *process) end(o protocol.BranchOrder, d decision) {
	if before := p.decisions[o.XID]; before != undecided && before != d {
		p.w.violate("I1", "%s: %s was told to %s and to %s", o.XID, p.name, before, d)
	}
	p.decisions[o.XID] = d
	p.ended[o.BranchID] = d
}

// orderOf returns the body of a phase-two request, and the decision that it carries.
func orderOf(m protocol.Message) (protocol.BranchOrder, decision) {
	if c, ok := m.(*protocol.BranchCommit); ok {
		return c.BranchOrder, commit
	}
	return m.(*protocol.BranchRollback).BranchOrder, rollback
}

// phaseTwoResponse builds the response to a phase-two request.
func phaseTwoResponse(o protocol.BranchOrder, d decision, s protocol.BranchStatus, why string) protocol.Message {
	head := protocol.OK()
	head.Message = why
	outcome := protocol.BranchOutcome{TxResult: head, XID: o.XID, BranchID: o.BranchID, Status: s}
	if d == commit {
		return &protocol.BranchCommitResult{BranchOutcome: outcome}
	}
	return &protocol.BranchRollbackResult{BranchOutcome: outcome}
}

// successStatus returns the status of a phase-two request that has been carried out.
func successStatus(d decision) protocol.BranchStatus {
	if d == commit {
		return protocol.BranchPhaseTwoCommitted
	}
	return protocol.BranchPhaseTwoRollbacked
}

// retryableStatus returns the status of a phase-two request that has failed and must be retried.
func retryableStatus(d decision) protocol.BranchStatus {
	if d == commit {
		return protocol.BranchPhaseTwoCommitFailedRetryable
	}
	return protocol.BranchPhaseTwoRollbackFailedRetryable
}

// randomInvalidResponse returns a random invalid response, as from a faulty resource manager that has done nothing.
func (p *process) randomInvalidResponse(o protocol.BranchOrder, d decision) protocol.Message {
	switch p.w.rng.IntN(5) {
	case 0: // the wrong type of message
		return &protocol.RegisterRMResult{}
	case 1: // a response to the opposite decision
		return phaseTwoResponse(o, opposite(d), successStatus(opposite(d)), "")
	case 2: // the wrong branch
		o.BranchID++
		return phaseTwoResponse(o, d, successStatus(d), "")
	case 3: // a status of phase one
		return phaseTwoResponse(o, d, protocol.BranchRegistered, "")
	default: // a status that does not exist
		return phaseTwoResponse(o, d, protocol.BranchStatus(99), "")
	}
}

func opposite(d decision) decision {
	if d == commit {
		return rollback
	}
	return commit
}
