package txtest

import (
	"fmt"
	"sync"
	"time"

	"github.com/qiao-tx/qiao/internal/callfault"
)

// This file decides which faults to inject into a flow, the operation under test.
// The flow first runs without a fault, in the clean run, and the injector records
// each event at which something could go wrong. The flow then runs again for each
// fault. For example, if it has called a stock service, one run loses that call's
// reply, and another repeats the call.

// pointKind is a kind of event at which a fault can be injected.
type pointKind string

const (
	commit       pointKind = "transaction"
	registration pointKind = "branch"
	call         pointKind = "call"
	reply        pointKind = "reply of call"
	step         pointKind = "step"
	finalStep    pointKind = "step without compensation"
)

// point identifies an event in a run of the flow, such as the second call to some URL. Faults are injected at points.
type point struct {
	kind pointKind
	name string
	// occurrence is the number of earlier points with the same kind and name. position is the number of earlier points
	// with the same kind.
	occurrence, position int
}

func (p point) String() string {
	if p.occurrence > 0 {
		return fmt.Sprintf("%s %s (#%d)", p.kind, p.name, p.occurrence+1)
	}
	return fmt.Sprintf("%s %s", p.kind, p.name)
}

// fault describes the failure to inject into one run. The zero value means a clean run, which has no fault.
type fault struct {
	at point
	// byPosition matches the point by its position instead of its name. See check.runWithFault.
	byPosition bool
	// repeats makes the event happen twice. Otherwise the event fails.
	repeats bool
	// phaseTwoTwice repeats every phase-two request and compensation.
	phaseTwoTwice bool
	// delay is the longest time for which the reply of a slow call is held back.
	delay time.Duration
	// overlaps releases the held reply as soon as the flow starts other work.
	overlaps bool
}

// faults returns the faults to inject into a flow, given the observations o of its
// clean run. Slow calls are left to trySlowCalls.
//
// Each commit, registration, call and step fails once. The failure of a commit or a
// step, which makes the flow undo its work, is also tried with a repeated phase two.
// Each call and step is also repeated once.
func (o observed) faults() []fault {
	var undoing, others []fault
	for _, p := range o.points {
		f := fault{at: p}
		switch {
		case p.kind == reply:
			continue
		case f.undoes():
			undoing = append(undoing, f, fault{at: p, phaseTwoTwice: true})
		case p.kind != finalStep: // A final step has no compensation, so its failure could not be undone.
			others = append(others, f)
		}
		if p.kind != commit && p.kind != registration {
			others = append(others, fault{at: p, repeats: true})
		}
	}
	if len(o.delivered) > 0 {
		others = append(others, fault{phaseTwoTwice: true})
	}
	return append(undoing, others...)
}

// undoes reports whether the purpose of the fault is to make the flow undo completed work, by a rollback or by
// compensations.
func (f fault) undoes() bool { return f.at.kind == commit || (f.at.kind == step && !f.repeats) }

// maxForcedRollbacks limits the number of consecutive attempts that a forced rollback affects, in case the flow retries forever.
const maxForcedRollbacks = 10

// appliesAt reports whether the fault applies at point p. A forced rollback also applies to the transaction's retries,
// up to maxForcedRollbacks.
func (f fault) appliesAt(p point) bool {
	if p.kind != f.at.kind {
		return false
	}
	if !f.byPosition && p.name != f.at.name {
		return false
	}

	// distance is 0 at the fault's own point, and counts the matching points after it.
	distance := p.occurrence - f.at.occurrence
	if f.byPosition {
		distance = p.position - f.at.position
	}
	if p.kind == commit {
		return distance >= 0 && distance < maxForcedRollbacks
	}
	return distance == 0
}

func (f fault) String() string {
	var text string
	switch {
	case f.at.kind == "":
		return "repeated phase two"
	case f.at.kind == reply && f.overlaps:
		return "slow " + f.at.String() + ", which arrives during the next step"
	case f.at.kind == reply:
		text = "slow "
	case f.repeats:
		text = "repeated "
	case f.at.kind == commit:
		text = "forced rollback of "
	case f.at.kind == registration:
		text = "failed registration of "
	default:
		text = "lost reply of "
	}
	text += f.at.String()
	if f.phaseTwoTwice {
		text += ", with repeated phase two"
	}
	return text
}

// observed records the events of one run of the flow.
type observed struct {
	points []point
	// names maps the XID of each transaction of the run to its name.
	names map[string]string
	// delivered holds the ids of the branches that were sent a phase-two request.
	delivered map[int64]bool
	// unverified lists the calls that succeeded without a receipt, the header that
	// Qiao's middleware adds to a reply.
	unverified []string
	// lostLoads lists the queries that ran without the context of a transaction which then overwrote their columns.
	lostLoads []string
	// injected is true if the run reached the point of its fault.
	injected bool
	// resumed is true if a saga ended with an unknown outcome, so that the coordinator asked its application to
	// continue it.
	resumed bool
	// compensated is true if the run did work that only the application's code can undo, such as a TCC try or a saga
	// step.
	compensated bool
	// hasMessages is true once a relay has begun to send a message of the run.
	hasMessages bool
	// returned is true once Flow.Run has returned.
	returned bool
	// followUpNames lists the names of the transactions that the run's messages have begun.
	followUpNames []string
	// held is the reply that is being delayed, or nil if none was.
	held *heldReply
	// overlapped is true if the flow started other work while the reply was held.
	overlapped bool
}

// injector records the events of the current run, and decides at which event to inject the run's fault. Hooks in the
// coordinator and in the SDK call it.
type injector struct {
	mu    sync.Mutex
	fault fault
	seen  observed
	// late watches for late writes. It is nil outside of Atomic.
	late *lateHazards
	// followUps holds the XIDs of the transactions that messages have begun.
	followUps map[string]bool
}

// startRun starts a new run with fault f, and returns the observations of the previous run.
func (in *injector) startRun(f fault) (last observed) {
	in.update(func(o *observed) {
		in.fault = f
		last = *o
		*o = observed{names: map[string]string{}, delivered: map[int64]bool{}}
	})
	return last
}

// update calls change with in.mu held.
func (in *injector) update(change func(*observed)) {
	in.mu.Lock()
	defer in.mu.Unlock()
	change(&in.seen)
}

// noteBegin records that a transaction has begun.
func (in *injector) noteBegin(xid, name string) {
	in.update(func(o *observed) {
		o.names[xid] = name
		if in.late != nil && in.fault == (fault{}) {
			in.late.cleanXIDs[xid] = true
		}
	})
}

// reachPoint records that the run has reached a point. It returns the run's fault, and whether that fault applies at this
// point.
func (in *injector) reachPoint(k pointKind, name string) (f fault, hit bool) {
	in.mu.Lock()
	defer in.mu.Unlock()
	if k != commit && k != reply {
		// If a slow call's reply is being held back, the flow has now started other work.
		in.noteOverlap()
	}
	if k == step || k == finalStep {
		in.seen.compensated = true
	}

	p := point{kind: k, name: name}
	for _, earlier := range in.seen.points {
		if earlier.kind == k {
			p.position++
			if earlier.name == name {
				p.occurrence++
			}
		}
	}

	hit = in.fault.appliesAt(p)
	in.seen.points = append(in.seen.points, p)
	in.seen.injected = in.seen.injected || hit
	return in.fault, hit
}

// dropsResponse records a phase-two request for a branch, and reports whether to drop its response. With phaseTwoTwice,
// the first response of each branch is dropped, so that the coordinator repeats the request.
func (in *injector) dropsResponse(branch int64) (lost bool) {
	in.update(func(o *observed) {
		lost = in.fault.phaseTwoTwice && !o.delivered[branch]
		o.delivered[branch] = true
		if lost && in.fault.at.kind == "" { // The repetition is the run's only fault.
			o.injected = true
		}
	})
	return lost
}

// faultForCall implements callfault.Plan. It returns the fault that the SDK should inject into an RPC, a saga step or a
// compensation.
func (in *injector) faultForCall(x string, k callfault.Kind, name string) callfault.Fault {
	if in.isFollowUp(x) {
		return callfault.None
	}
	var f fault
	var hit bool
	switch k {
	case callfault.RPC:
		f, hit = in.reachPoint(call, name)
	case callfault.Step:
		f, hit = in.reachPoint(step, name)
	case callfault.FinalStep:
		f, hit = in.reachPoint(finalStep, name)
	case callfault.Compensation:
		f.repeats = true
		in.update(func(*observed) { hit = in.fault.phaseTwoTwice })
	}
	switch {
	case !hit:
		return callfault.None
	case f.repeats:
		return callfault.Repeat
	}
	return callfault.LoseReply
}
