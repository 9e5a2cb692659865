package sim

import (
	"fmt"
	"maps"
	"slices"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
)

// tccAction simulates a resource manager in TCC mode. Try reserves an amount,
// confirm applies it, and cancel discards it. Its fence table records the state of
// each branch, so that each phase runs at most once, and in the right order.
type tccAction struct {
	process
	total int64
	fence map[int64]fenceState
	// reserved maps a branch ID to the amount that its try has reserved.
	reserved map[int64]int64
	requests int
}

// fenceState is a branch's state in the fence table. The zero value means that there is no record. fenceSuspended means
// that the rollback arrived before the try, which must then fail.
type fenceState uint8

const (
	fenceTried fenceState = iota + 1
	fenceConfirmed
	fenceCancelled
	fenceSuspended
)

func newTCC(w *world, index int) *tccAction {
	return &tccAction{
		process: newProcess(w, fmt.Sprintf("transfer%d", index)), total: initialBalance,
		fence: make(map[int64]fenceState), reserved: make(map[int64]int64),
	}
}

// work implements participant. It registers a branch, and then runs the try.
func (a *tccAction) work(in scope, row int, delta int64, done func(bool)) {
	m := &protocol.BranchRegister{XID: in.xid, Type: protocol.TypeTCC, ResourceID: a.name, ApplicationData: "{}"}
	key := ""
	// Only Qiao's SDK sends an idempotency key. Its suffix, the mark, identifies the
	// run of the request handler.
	if in.qiao {
		a.requests++
		key = fmt.Sprintf("%s-%d", a.name, a.requests) + in.mark
	}
	doomedAtOnce := in.qiao && in.mark == "" // No receipt would reveal a crash during the try.
	if doomedAtOnce {
		m.ApplicationData = cancelOnly
	}
	a.register(m, key, func(r *protocol.BranchRegisterResult) {
		if r == nil || r.Code != protocol.ResultSuccess {
			done(false)
			return
		}
		fallBack := func(stored bool) { // The transaction goes on without the failed try.
			if stored {
				a.work(in, row, delta, done)
			} else {
				done(false)
			}
		}
		a.w.after(a.w.latency(), a.unlessCrashed(func() {
			switch ok := a.try(r.BranchID, delta); {
			case ok && doomedAtOnce:
				a.reportData(m, r.BranchID, "{}", done)
			case ok || !in.qiao:
				done(ok)
			case doomedAtOnce:
				fallBack(true)
			default:
				a.reportData(m, r.BranchID, cancelOnly, fallBack)
			}
		}))
	})
}

// cancelOnly is the application data of a branch whose try has not succeeded.
var cancelOnly = ext.CancelOnly{Data: "{}"}.String()

// reportData replaces the application data of a branch, and tells done whether the coordinator has confirmed that.
func (a *tccAction) reportData(m *protocol.BranchRegister, branchID int64, data string, done func(stored bool)) {
	report := &protocol.BranchReport{
		XID: m.XID, BranchID: branchID, ResourceID: a.name, Type: m.Type, Status: protocol.BranchRegistered, ApplicationData: data,
	}
	generation := a.generation
	a.w.call(call{tries: 2, request: request{from: a.caller(), message: report}}, func(answer protocol.Message) {
		if a.generation == generation {
			result, _ := answer.(*protocol.BranchReportResult)
			done(result != nil && result.Code == protocol.ResultSuccess)
		}
	})
}

func (a *tccAction) try(branchID, delta int64) bool {
	if a.fence[branchID] != 0 {
		return false
	}
	if a.w.chance(0.05) {
		return false
	}
	a.fence[branchID] = fenceTried
	a.reserved[branchID] = delta
	return true
}

// handlePhaseTwo runs the confirm or cancel. A repeated request succeeds without
// doing anything. A request that contradicts the fence, such as a confirm without a
// try, fails and is retried.
func (a *tccAction) handlePhaseTwo(m protocol.Message) protocol.Message {
	o, decided := orderOf(m)
	if a.w.injectFault(invalidResponse, a.w.plan.Nonsense) {
		return a.randomInvalidResponse(o, decided)
	}
	state := a.fence[o.BranchID]
	confirms := decided == commit && !ext.IsCancelOnly(o.ApplicationData)
	if decided == commit && !confirms {
		a.w.reach("a commit cancels a failed try")
	}
	switch {
	case confirms && state == fenceTried:
		a.total += a.reserved[o.BranchID]
		delete(a.reserved, o.BranchID)
		a.fence[o.BranchID] = fenceConfirmed
	case !confirms && state == fenceTried:
		delete(a.reserved, o.BranchID)
		a.fence[o.BranchID] = fenceCancelled
	case !confirms && state == 0:
		a.fence[o.BranchID] = fenceSuspended
	case confirms != (state == fenceConfirmed):
		return phaseTwoResponse(o, decided, retryableStatus(decided), fmt.Sprintf("the fence is in state %d", state))
	}
	a.end(o, decided)
	return phaseTwoResponse(o, decided, successStatus(decided), "")
}

func (a *tccAction) balance() int64 { return a.total }

func (a *tccAction) unfinished() []string {
	var left []string
	for _, id := range slices.Sorted(maps.Keys(a.reserved)) {
		if a.w.checker.waitsForOperator(id) {
			continue
		}
		left = append(left, fmt.Sprintf("%s: reservation of branch %d", a.name, id))
	}
	return left
}
